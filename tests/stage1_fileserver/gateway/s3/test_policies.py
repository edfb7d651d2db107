"""What bucket policies grant, and which are refused."""

import json

import pytest

from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.policies import POLICY_BYTES_MAX, Grants, grants_of, text_of
from fileserver.model.access.users import GET, LIST
from tests.support.policies import ARN, for_root, getting, listing, policy, statement, tls_only


def permissions(*statements, **more):
    return [*grants_of(policy(*statements, **more), "b").permissions]


def refusal(text):
    with pytest.raises(S3Error) as caught:
        grants_of(text_of(text if isinstance(text, bytes) else text.encode()), "b")
    return caught.value.code


@pytest.mark.parametrize("principal", ["*", {"AWS": "*"}, {"AWS": ["*"]}, {"AWS": ["arn:aws:iam::1:root", "*"]}])
def test_everybody_has_several_spellings(principal):
    assert permissions(getting("b", Principal=principal, Sid="", Condition={})) == [(GET, b"b/")]


def test_each_action_applies_to_the_resources_of_its_kind():
    both = [f"{ARN}b", f"{ARN}b/pub/*"]
    assert permissions(statement("s3:ListBucket", both)) == [(LIST, b"b/")]
    assert permissions(statement("S3:getobject", both)) == [(GET, b"b/pub/")]
    assert grants_of(json.dumps({"Statement": statement("s3:GetBucketLocation", both)}), "b") == Grants(
        has_location=True
    )


@pytest.mark.parametrize(
    ("key", "name"),
    [("a b/", b"a%20b/"), ("a%20b/", b"a%2520b/"), ("é ", "é%20".encode()), ("${*}${?}${$}{", b"*?${"), ("a*", b"a")],
)
def test_keys_become_names(key, name):
    assert permissions(getting("b", key)) == [(GET, b"b/" + name)]


def test_the_old_language_has_no_variables():
    assert permissions(getting("b", "${aws:username}/"), Version="2008-10-17") == [(GET, b"b/${aws:username}/")]


def test_listing_can_be_limited_to_prefixes():
    assert permissions(listing("b", StringEquals=["a", "*"])) == [(LIST, b"b/*"), (LIST, b"b/a")]
    assert permissions(listing("b", StringLike="a/*")) == [(LIST, b"b/a/")]


def test_what_cannot_be_enforced_exactly_is_refused():
    without_principal = {key: each for key, each in getting("b").items() if key != "Principal"}
    statements = [
        getting("b", Effect="Deny"),
        without_principal | {"NotPrincipal": {"AWS": "arn:aws:iam::1:root"}},
        *(getting("b", Principal=each) for each in ({"AWS": "anna"}, {"Service": "*"}, {"Federated": "*"})),
        *(getting("b", Action=each) for each in ("*", "s3:*", "s3:Get*", ["s3:GetObject", "s3:GetObjectVersion"])),
        *(
            getting("b", Resource=each)
            for each in ("*", f"{ARN}*/*", f"{ARN}b*", f"{ARN}b/", f"{ARN}b/a?", f"{ARN}b/*.png")
        ),
        *(getting("b", each) for each in ("*/a/", "a?", "${aws:username}/", "${", "100%", "a%2")),
        getting("b", Condition={"Bool": {"aws:SecureTransport": "true"}}),
        getting("b", Condition={"StringLike": {"s3:prefix": "a/*"}}),
        *(listing("b", **{each: "a"}) for each in ("StringNotEquals", "StringLikeIfExists")),
        listing("b", StringLike="*/a"),
        listing("b", StringLike="a*", StringEquals="ab"),
        listing("b") | {"Condition": {"StringEquals": {"s3:prefix": "", "s3:delimiter": "/"}}},
    ]
    assert [each for each in statements if refusal(policy(getting("b"), each)) != "NotImplemented"] == []


def test_malformed_policies_are_refused():
    statements = [
        *(None, {}, getting("other"), getting("b", "\ud800"), getting("b", "x" * 1024), getting("b", NotAction="s3:*")),
        *(getting("b", **{key: each}) for key in (*getting("b"), "Sid", "Condition", "Other") for each in (1, [], [1])),
        *(getting("b", Effect="allow"), getting("b", Principal="anna"), getting("b", Principal={"AWS": []})),
        *(getting("b", Action="GetObject"), getting("b", Resource="b/*"), getting("b", Resource=f"{ARN}b")),
        *(getting("b", Action="s3:ListBucket"), listing("b", StringEquals=[]), getting("b", Condition={"Bool": 1})),
    ]
    texts = [
        *("", "{", "[]", "{}", b"\xff", "[" * 20_000, policy(), policy(getting("b"), Version="2012")),
        policy(getting("b")).replace('"Effect"', '"Effect": "Deny", "Effect"'),
        policy(getting("b")).ljust(POLICY_BYTES_MAX + 1),
        *map(policy, statements),
    ]
    assert [each for each in texts if refusal(each) != "MalformedPolicy"] == []


@pytest.mark.parametrize(("key", "name"), [("a b", b"a%20b"), ("a%20b", b"a%2520b"), ("a${*}", b"a*"), ("d/", b"d/")])
def test_a_key_without_a_wildcard_is_a_single_object(key, name):
    assert grants_of(policy(statement("s3:GetObject", f"{ARN}b/{key}")), "b") == Grants(files=(b"b/" + name,))


@pytest.mark.parametrize("value", ["false", False, ["false"]])
def test_statements_that_can_be_true_already_grant_nothing(value):
    denial = tls_only("b") | {"Condition": {"Bool": {"aws:SecureTransport": value}}}
    assert grants_of(policy(for_root("b")), "b") == Grants()
    assert grants_of(policy(for_root("b"), denial), "b") == Grants(requires_tls=True)


def test_statements_that_only_resemble_those_are_refused():
    root = for_root("b")["Principal"]["AWS"]
    principals = {"AWS": [root, "*"]}, {"AWS": [root, "arn:aws:iam::1:root"]}, {"AWS": root, "Service": "a"}
    conditions = [{"Bool": {"aws:SecureTransport": each}} for each in ("true", True, 0, [], ["false", "true"])]
    conditions += [{}, {"Null": {"aws:SecureTransport": "false"}}, {"NumericLessThan": {"s3:TlsVersion": 1.3}}]
    statements = [
        *(for_root("b") | {"Principal": each} for each in principals),
        *(tls_only("b") | {"Condition": each} for each in conditions),
        for_root("b") | {"Effect": "Deny"},
        tls_only("b") | {"Effect": "Allow"},
    ]
    assert [each for each in statements if refusal(policy(each)) != "NotImplemented"] == []


@pytest.mark.parametrize(("prefix", "typed"), [("", "b/"), ("in box/", "'b/in box/'")])
def test_a_policy_for_public_writes_is_refused_with_the_alternatives(prefix, typed):
    uploads = statement("s3:ListBucketMultipartUploads", f"{ARN}b")
    with pytest.raises(S3Error, match=f"mc anonymous set download.*users add anyone --write {typed}`.*standalone"):
        permissions(uploads, getting("b", prefix, Action=["s3:AbortMultipartUpload", "s3:PutObject"]))


@pytest.mark.parametrize("principal", [{"*": "*"}, {"*": ["*"]}])
def test_terragrunt_has_its_own_spelling_of_everybody(principal):
    assert grants_of(policy(tls_only("b") | {"Principal": principal}), "b").requires_tls
