"""Fuzz targets for S3's bucket policies and tags."""

from __future__ import annotations

import json
import re
from collections.abc import Hashable, Iterator
from itertools import product

from fileserver.gateway.s3 import policies, tags, xml
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.access.users import GET
from fileserver.model.names import name_of, path_of
from fileserver.model.s3.buckets import BucketSettings
from tests.stage5_evidence.fuzzing.target import Target
from tests.support.policies import ARN, for_root, getting, listing, policy, statement, tls_only

_ENDINGS = ("", "a", " ", "%", "20", "%20", "25", "/", "*")


def _as_list(value: object) -> list:
    return value if isinstance(value, list) else [value]


def _patterns(document: dict) -> Iterator[str]:
    """Yield a regular expression for each resource of GetObject, as Amazon documents its wildcards."""
    tokens = r"\$\{[*?$]\}|." if document.get("Version") == "2012-10-17" else "."
    for each in _as_list(document["Statement"]):
        if each["Effect"] == "Deny":
            assert "aws:securetransport" in str(each["Condition"]).lower()
            continue
        if "*" not in str(each["Principal"]):
            continue
        if "s3:getobject" in map(str.lower, _as_list(each["Action"])):
            assert not each.get("Condition")
            for resource in _as_list(each["Resource"]):
                parts = re.findall(tokens, re.sub(r"\*+$", "*", resource), re.DOTALL)
                yield "".join({"*": ".*", "?": "."}.get(it) or re.escape(it[2:3] or it) for it in parts)


def _run_policy(data: bytes) -> Hashable:
    text = policies.text_of(data)
    grants = policies.grants_of(text, "b")
    settings = BucketSettings({"policy": text}, grants.permissions, grants.files)
    assert BucketSettings.parse(settings.encoded) == settings
    assert settings.belong_to(b"b/")
    pattern = re.compile("|".join(_patterns(json.loads(text))), re.DOTALL)
    prefixes = [path_of(prefix).decode() for _, prefix in settings.shown_permissions]
    for prefix, cut, ending in product(["b/", *prefixes[:4]], (None, -1), _ENDINGS):
        path = prefix[:cut] + ending
        assert settings.allows(GET, name_of(path.encode())) == bool(pattern.fullmatch(ARN + path)), path
    return len(grants.permissions), grants.has_location


POLICY = Target(
    "bucket-policy",
    (policies,),
    _run_policy,
    (S3Error,),
    lambda: [
        json.dumps(json.loads(policy(*statements))).encode()
        for statements in (
            [getting("b", "a b/%20${*}/")],
            [statement("s3:GetObject", [f"{ARN}b/a b", f"{ARN}b/a%"]), for_root("b"), tls_only("b")],
            [getting("b", Principal={"AWS": ["*"]}), listing("b", StringLike=["a/*"])],
            [statement(["s3:GetBucketLocation", "s3:ListBucket"], [f"{ARN}b"]), listing("b", StringEquals="a")],
        )
    ],
    tokens=(
        *(b"*", b"?", b"${", b"${$}", b"%", b"%2", b"Not", b"Deny", b"2008", rb"\ud800", rb"\u0085", b"null", b"NaN"),
        *(b'"Condition": {}, ', b'"Sid": "", ', b"[]", b"{}", b"[" * 400),
    ),
)


def _run_tags(data: bytes) -> Hashable:
    if data.startswith(b"<"):
        try:
            document = xml.parse(data, "Tagging")
        except ValueError:
            return "not XML"
        stored = tags.from_document(document, tags.ON_OBJECT_MAX)
    else:
        tags.tag_set(data.decode(errors="replace"))  # Other protocols can store any text.
        stored = tags.from_header(data.decode("latin-1"))
    assert tags.from_header(stored.encode().decode("latin-1")) == stored
    reported = xml.parse(xml.document("Tagging", tags.tag_set(stored)), "Tagging")
    assert tags.from_document(reported, tags.ON_OBJECT_MAX) == stored
    return len(tags.parse(stored))


TAGS = Target(
    "tags",
    (tags,),
    _run_tags,
    (S3Error,),
    lambda: [b"a=1&b%2B=%C3%A9+%3D&c", xml.document("Tagging", tags.tag_set("a=1&é=%2B"))],
    tokens=(b"&", b"=", b"%", b"%FF", b"aws:", b"&#x2028;", b"<Tag><Key>k</Key><Value/></Tag>", b"x" * 128),
)
