"""The CORS rules of a bucket: their document, which requests they allow, and the headers that tell a browser so.

Sources: https://fetch.spec.whatwg.org/#http-cors-protocol, and PutBucketCors in Amazon's API reference.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Final
from xml.etree.ElementTree import Element

import attrs

from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.signatures import is_header_name

NAME: Final = "cors"
"""Of the subresource, and of the document among the settings of a bucket."""
ROOT: Final = "CORSConfiguration"
METHODS: Final = ("GET", "PUT", "HEAD", "POST", "DELETE")
VARY: Final = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method"
"""The request headers on which the response to a request with an origin depends."""
_RULES_MAX: Final = 100
_DOCUMENT_BYTES_MAX: Final = 64 * 1024
_ID_CHARACTERS_MAX: Final = 255
_SECONDS_MAX: Final = 2**31 - 1
_ASKED_HEADERS_MAX: Final = 200
"""Anybody can send a preflight, and each header in it is compared with every pattern."""
_SINGLE: Final = ("ID", "MaxAgeSeconds")
_REPEATED: Final = ("AllowedHeader", "AllowedMethod", "AllowedOrigin", "ExposeHeader")
_is_seconds: Final = re.compile("[0-9]{1,10}").fullmatch
_ORIGIN_MISTAKES: Final = (
    (r"^$", "Name an origin, or use * for all"),
    (r"[\s,;]", "Give each origin its own element"),
    (r"[^!-~]", "Write the host name in Punycode"),
    (r"""["'\\^$|()]""", "Remove the quotes or regular expression syntax; the only wildcard is *"),
    (
        r"^(localhost|[\w-]+\.[\w.-]+|\[[\w:]+\])(:[\d*]+)?$|^//|^[\w-]+:\d+$",
        "Begin it with a scheme, such as https://",
    ),
    (r"[^:/]/|[?#]", "Remove the path, including any trailing slash"),
    (r"@", "Remove the user name"),
    (r"^(http://.*:80|https://.*:443)$", "Remove the default port, which browsers omit"),
)
"""Patterns that find what no browser sends in its Origin header, each with its remedy."""


@attrs.frozen
class CorsRule:
    """One rule. Its origins and headers are patterns, in which one ``*`` stands for any text."""

    id: str | None
    headers: tuple[str, ...]
    methods: tuple[str, ...]
    origins: tuple[str, ...]
    exposed: tuple[str, ...]
    max_age_seconds: int | None

    def allows(self, method: str, origin: str | None, headers: Iterable[str] = ()) -> bool:
        """Return whether the rule allows a request. ``origin`` is None if the browser names none, as for a picture."""
        return (
            method in self.methods
            and (origin is None or _matches(self.origins, origin))
            and ("*" in self.headers or all(_matches(self.headers, each) for each in {*headers}))
        )

    def element(self) -> str:
        """Return the rule as XML."""
        lists = zip(_REPEATED, (self.headers, self.methods, self.origins, self.exposed), strict=True)
        repeated = (xml.field(tag, each) for tag, values in lists for each in values)
        return xml.element(
            "CORSRule", xml.field("ID", self.id), *repeated, xml.field("MaxAgeSeconds", self.max_age_seconds)
        )


def _matches(patterns: Iterable[str], text: str) -> bool:
    text = text.lower()
    for pattern in patterns:
        beginning, star, end = pattern.lower().partition("*")
        if star:
            is_match = text.startswith(beginning) and text[len(beginning) :].endswith(end)
        else:
            is_match = text == beginning
        if is_match:
            return True
    return False


def response_headers(document: str, method: str, request_headers: Mapping[str, str]) -> dict[str, str]:
    """Return the CORS headers of the first rule that allows a request with an origin; none if no rule does.

    As at Amazon, what a preflight would ask for counts in any request. Pages can't set these headers.
    """
    origin = request_headers["origin"]
    method = request_headers.get("access-control-request-method", method)
    names = request_headers.get("access-control-request-headers", "").lower().split(",")
    asked = [name for each in names if (name := each.strip())]
    if len(asked) > _ASKED_HEADERS_MAX:
        return {}
    rule = next((each for each in rules_in(document) if each.allows(method, origin, asked)), None)
    if rule is None:
        return {}
    is_for_all = "*" in rule.origins
    headers = {
        "Access-Control-Allow-Origin": "*" if is_for_all else origin,
        "Access-Control-Allow-Credentials": "" if is_for_all else "true",
        "Access-Control-Allow-Methods": ", ".join(rule.methods),
        "Access-Control-Allow-Headers": ", ".join(asked),
        "Access-Control-Expose-Headers": ", ".join(rule.exposed),
        "Access-Control-Max-Age": "" if rule.max_age_seconds is None else str(rule.max_age_seconds),
    }
    return {name: value for name, value in headers.items() if value}


@lru_cache(maxsize=64)
def rules_in(document: str) -> Sequence[CorsRule]:
    """Return the rules in a stored document. One that is empty or invalid allows nothing."""
    try:
        return _parse(xml.parse(document.encode(), ROOT))
    except (ValueError, S3Error):  # An admin can store any text through the line protocol.
        return ()


def document_for(root: Element | None) -> str:
    """Return the document to store for the one in a request. Raises S3Error."""
    document = xml.document(ROOT, *(rule.element() for rule in _parse(root)))
    if len(document) > _DOCUMENT_BYTES_MAX:
        why = f"The CORS rules have {len(document)} bytes, and can have {_DOCUMENT_BYTES_MAX}. Use wildcards."
        raise S3Error("MaxMessageLengthExceeded", why, MaxMessageLengthBytes=_DOCUMENT_BYTES_MAX)
    return document.decode()


def check_new_origins(document: str, stored: str) -> None:
    """Raise S3Error if a document adds an origin that can never match.

    Earlier releases accepted such origins. Those that the bucket already has stay valid, so that its other origins keep
    working, and a deployment can apply the same rules again.
    """
    for origin in sorted(_origins_in(document) - _origins_in(stored)):
        for mistake, remedy in _ORIGIN_MISTAKES:
            if re.search(mistake, origin.lower()):
                raise S3Error("InvalidRequest", f"The AllowedOrigin {origin!r} can never match. {remedy}.")


def _origins_in(document: str) -> set[str]:
    return {origin for rule in rules_in(document) for origin in rule.origins}


def _parse(root: Element | None) -> tuple[CorsRule, ...]:
    if root is None or not len(root) or any(each.tag != "CORSRule" for each in root):
        raise S3Error("MalformedXML", f"{ROOT} must have at least one CORSRule, and nothing else.")
    if len(root) > _RULES_MAX:
        raise S3Error("InvalidRequest", f"A bucket can have {_RULES_MAX} CORS rules, not {len(root)}.")
    return tuple(map(_parse_rule, root))


def _parse_rule(element: Element) -> CorsRule:
    values: dict[str, list[str]] = {tag: [] for tag in (*_SINGLE, *_REPEATED)}
    for child in element:
        if child.tag not in values or len(child) or (child.tag in _SINGLE and values[child.tag]):
            raise S3Error("MalformedXML", f"A CORSRule has an unknown, nested or repeated {child.tag}.")
        values[child.tag].append((child.text or "").strip())
    headers, methods, origins, exposed = (tuple(values[tag]) for tag in _REPEATED)
    name, seconds = (next(iter(values[tag]), None) for tag in _SINGLE)
    if not methods or not origins:
        raise S3Error("MalformedXML", "Each CORSRule needs an AllowedMethod and an AllowedOrigin.")
    if seconds is not None and not (_is_seconds(seconds) and int(seconds) <= _SECONDS_MAX):
        raise S3Error("MalformedXML", f"MaxAgeSeconds must be an integer between 0 and {_SECONDS_MAX}.")
    if name is not None and len(name) > _ID_CHARACTERS_MAX:
        raise S3Error("InvalidArgument", f"The ID of a rule can have {_ID_CHARACTERS_MAX} characters.")
    rule = CorsRule(name, headers, methods, origins, exposed, None if seconds is None else int(seconds))
    _check(rule)
    return rule


def _check(rule: CorsRule) -> None:
    for method in rule.methods:
        if method not in METHODS:
            raise S3Error("InvalidRequest", f"The AllowedMethod {method!r} isn't one of {', '.join(METHODS)}.")
    for pattern in (*rule.origins, *rule.headers):
        if pattern.count("*") > 1:
            raise S3Error("InvalidRequest", f"{pattern!r} can have only one wildcard.")
    for name in (*rule.headers, *rule.exposed):
        if name and not is_header_name(name):
            raise S3Error("InvalidRequest", f"{name!r} isn't the name of a header. Give each name its own element.")
    for name in rule.exposed:
        if "*" in name:
            raise S3Error("InvalidRequest", f"The ExposeHeader {name!r} can't have a wildcard. Name each header.")
