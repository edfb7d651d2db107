"""What the policy of a temporary key allows, and the tokens that carry it."""

import asyncio
import json
from unittest.mock import AsyncMock
from xml.etree.ElementTree import fromstring

import pytest

from fileserver.gateway.s3.api.actions import ACTIONS
from fileserver.gateway.s3.api.call import Location
from fileserver.gateway.s3.api.deletions import delete_objects
from fileserver.gateway.s3.api.listings import KeyPage, Listing
from fileserver.gateway.s3.api.routing import ROUTE_KEYS
from fileserver.gateway.s3.authentication import Requester
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.session_policies import ARN, parse_session_policy
from fileserver.gateway.s3.temporary_keys import looks_temporary, new_key, parse_token

DENIED = {
    "service": "file",
    "bucket": """abac accelerate acl analytics cors default-storage-class encryption intelligent-tiering inventory
        lifecycle logging metadataConfiguration metadataTable metrics notification object-lock ownershipControls policy
        policyStatus publicAccessBlock replication requestPayment tagging versioning website""",
    "object": "acl annotation legal-hold retention",
}
"""The subresources that are denied with any method."""


def policy_of(*statements, **more):
    return parse_session_policy(json.dumps({"Statement": [*statements], **more}))


def allow(action="s3:*", resource="*", **more):
    return {"Effect": "Allow", "Action": action, "Resource": resource, **more}


def deny(action="s3:*", resource="*"):
    return allow(action, resource) | {"Effect": "Deny"}


def test_every_route_either_has_an_action_or_is_known_to_be_denied():
    denied = {(kind, name) for kind, names in DENIED.items() for name in names.split()}
    others = {key for key in ROUTE_KEYS if tuple(key.split()[1:3]) not in denied}
    assert others == {*ACTIONS, "DELETE bucket"}


@pytest.mark.parametrize(
    ("pattern", "path", "is_allowed"),
    [
        ("b/t/*", "b/t/x/y", True),
        ("b/t/*", "b/t/", True),
        ("b/t/*", "b/t2/x", False),
        ("b/t/*", "b/T/x", False),
        ("b/*", "b/line\nbreak", True),
        ("b/k", "b/k\n", False),
        ("b/?.jpg", "b/\u00e9.jpg", True),
        ("b/?.jpg", "b/ab.jpg", False),
        ("b/*a*a", "b/a", False),
        ("b/*a?*ab", "b/aaab", True),
        ("b/[a].+", "b/[a].+", True),
        ("b/[a].+", "b/axx", False),
        ("b/${*}${?}${$}", "b/*?$", True),
        ("b/${*}", "b/x", False),
        ("b/a b", "b/a%20b", False),
    ],
)
def test_resources_match_paths(pattern, path, is_allowed):
    assert policy_of(allow(resource=ARN + pattern)).allows("s3:GetObject", ARN + path) is is_allowed


@pytest.mark.parametrize("start", ["arn:*:s3:::", "arn:aws:s3:*:*:", "arn:aws:*:::"])
def test_a_wildcard_before_the_path_covers_no_other_bucket(start):
    policy = policy_of(allow(resource=f"{start}b/*"))
    assert policy.allows("s3:PutObject", f"{ARN}b/k")
    assert not policy.allows("s3:PutObject", f"{ARN}other/:s3:::b/k")


def test_many_wildcards_do_not_backtrack():
    assert not policy_of(allow(resource=ARN + "*a" * 1000 + "b")).allows("s3:GetObject", ARN + "a" * 1024)


async def turns_during(work):
    """Return how often another task can run before some work is done."""
    task = asyncio.create_task(work)
    turns = 0
    while not task.done():
        await asyncio.sleep(0)
        turns += 1
    await task
    return turns


def test_other_requests_run_while_a_policy_is_evaluated_for_many_objects():
    sender = Requester(AsyncMock(), policy=policy_of(allow("s3:ListBucket")))
    call = AsyncMock(sender=sender, target=Location.of("b", ""), query={"metadata": "true"})
    call.document.return_value = fromstring(f"<Delete>{'<Object><Key>k</Key></Object>' * 100}</Delete>")
    assert asyncio.run(turns_during(delete_objects(call))) >= 100
    page = KeyPage("b/", "", "", 100, "", [("k", None)] * 100)
    assert asyncio.run(turns_during(Listing(call).choose_metadata(page, "GetObject"))) >= 100


def test_a_denial_wins_and_actions_ignore_case():
    policy = policy_of(allow("S3:*object"), allow("s3:Delete*") | {"Effect": "Deny"}, allow("s3:NoSuchAction"))
    allowed = [each for each in ("GetObject", "DeleteObject", "ListBucket") if policy.allows(f"s3:{each}", ARN + "b")]
    assert allowed == ["GetObject"]


@pytest.mark.parametrize(
    "action",
    [
        "s3:GetObjects",
        "s3:Gte*",
        "s3:",
        "GetObject",
        " s3:GetObject",
        "s3:GetObject\n",
        "s3:GetObject,s3:PutObject",
        "",
    ],
)
def test_a_denial_of_a_misspelled_action_is_refused(action):
    for actions in (action, ["s3:PutObject", action], ["kms:Decrypt", action]):
        with pytest.raises(S3Error, match=r"MalformedPolicyDocument.*The Action .* of a Deny"):
            policy_of(allow(), deny(actions))
    assert not policy_of(allow(action)).allows("s3:GetObject", ARN + "b/k")


@pytest.mark.parametrize(
    "resource",
    [
        *(ARN + path for path in ("", "/b/*", ":b/*", " b/*", "b/* ", "s3://b/*")),
        *(f"arn:{start}b/*" for start in ("aws:s3::", "*:s3::", "aws:s3:eu:1:", "aws-cn:s3:::", "aws:S3:::", "s3:::")),
        "arn:aws:s4:::b/*",
    ],
)
def test_a_denial_of_a_malformed_arn_is_refused(resource):
    with pytest.raises(S3Error, match=r"MalformedPolicyDocument.*The Resource .* of a Deny"):
        policy_of(allow(), deny("s3:GetObject", [f"{ARN}other/*", resource]))


@pytest.mark.parametrize("resource", ["*", "arn:*", "arn:aws:s3:*", "arn:*:s3:*:*:b/*", f"{ARN}*", f"{ARN}?/k"])
def test_a_denial_that_was_written_for_amazon_is_accepted(resource):
    actions = ["S3:getobject", "s3:PutBucketWebsite", "s3:*AccessPoint*", "kms:Decrypt"]
    policy = policy_of(allow(), deny(actions, [resource, "arn:aws:kms:eu-west-1:1:key/k"]), deny("iam:*"))
    assert [policy.allows(f"s3:{each}", ARN + "b/k") for each in ("GetObject", "PutObject")] == [False, True]


@pytest.mark.parametrize(
    ("actions", "wrong", "right"),
    [
        ("s3:GetObject", "b", "b/*"),
        (["s3:ListBucket", "s3:DeleteObject*"], "b", "b*"),
        ("s3:ListBucket", "b/*", "b"),
        (["s3:GetObject", "s3:ListBucketVersions"], "b/private/*", "b"),
    ],
)
def test_a_denial_that_confuses_a_bucket_with_its_objects_is_refused(actions, wrong, right):
    with pytest.raises(S3Error, match=r"MalformedPolicyDocument.*of a Deny needs a"):
        policy_of(allow(), deny(actions, ARN + wrong))
    assert policy_of(deny(actions, [ARN + wrong, ARN + right]), deny("s3:*", ARN + wrong)).statements


@pytest.mark.parametrize("path", ["b/", "b/private/", "b/*/private/", "b/${*}x/"])
def test_a_denial_of_a_folder_without_its_objects_is_refused(path):
    folder = ARN + path
    for action in "s3:GetObject", "s3:*":
        with pytest.raises(S3Error, match=r"MalformedPolicyDocument.*covers no object in that folder: write .*/\*'"):
            policy_of(allow(), deny(action, [folder, f"{ARN}other/*"]))
    with pytest.raises(S3Error, match="covers no object in that folder"):
        policy_of(deny("s3:GetObject", folder), deny("s3:DeleteObject", "*"))
    assert policy_of(deny("s3:GetObject", [folder, f"{folder}*"])).statements
    assert policy_of(deny("s3:GetObject", folder), deny("s3:GetObject", f"{ARN}b/*")).statements
    assert policy_of(deny("s3:ListBucket", [folder, f"{ARN}b"]), allow("s3:PutObject", folder)).statements


def test_a_denial_of_all_folder_markers_is_accepted():
    policy = policy_of(allow(), deny("s3:PutObject", f"{ARN}b/*/"))
    assert [policy.allows("s3:PutObject", ARN + path) for path in ("b/a/", "b/a/k")] == [False, True]


def test_a_denial_of_objects_by_a_listings_prefix_is_refused():
    condition = {"Condition": {"StringLike": {"s3:prefix": "private/*"}}}
    with pytest.raises(S3Error, match=r"MalformedPolicyDocument.*GetObject.*only listings"):
        policy_of(allow(), deny(["s3:ListBucket", "s3:GetObject"]) | condition)
    assert not policy_of(allow(), deny("s3:ListBucket") | condition).allows("s3:ListBucket", ARN + "b", "private/")


def test_denying_an_action_denies_its_form_for_versions_but_allowing_it_does_not():
    forms = {(needs.action, needs.for_version) for needs in ACTIONS.values() if needs.for_version}
    forms |= {("ListBucket", "ListBucketVersions"), ("GetObjectAttributes", "GetObjectVersionAttributes")}
    for plain, for_version in forms:
        assert not policy_of(allow(), deny(f"s3:{plain}")).allows(f"s3:{for_version}", ARN + "b/k")
        assert not policy_of(allow(f"s3:{plain}")).allows(f"s3:{for_version}", ARN + "b/k")
        assert policy_of(allow(), deny(f"s3:{for_version}")).allows(f"s3:{plain}", ARN + "b/k")


@pytest.mark.parametrize(
    ("allowed", "denied", "is_allowed"),
    [
        *((path, "c", True) for path in ("*", "b*", "b/k", "?/t/*.gz", "*/t/${*}")),
        *((path, "c", False) for path in ("b", "b/", "b2/*", "c*")),
        ("b/*", "b/private/*", True),
        ("b/t/*", "b/*", False),
    ],
)
def test_whether_an_action_is_allowed_somewhere_in_a_bucket(allowed, denied, is_allowed):
    policy = policy_of(allow("s3:Put*", ARN + allowed), deny(resource=ARN + denied), allow("s3:Get*"))
    assert policy.allows_in("s3:PutObject", "b") is is_allowed


def test_all_conditions_must_hold_and_only_listings_have_a_prefix():
    conditions = {"StringLike": {"S3:Prefix": ["t/*", ""]}, "StringEquals": {"s3:prefix": ["t/*", "", "u/"]}}
    policy = policy_of(allow(Condition=conditions))
    prefixes = ["t/*", "", "t/x", "u/", None]
    assert [each for each in prefixes if policy.allows("s3:ListBucket", ARN + "b", each)] == ["t/*", ""]


def test_a_statement_about_other_services_is_skipped_and_grants_nothing():
    policy = policy_of(allow(["kms:Decrypt", "glue:*"], Condition={"Bool": {"kms:X": True}}), Version="x", Id=1)
    assert not policy.allows("s3:GetObject", ARN + "b/k")


@pytest.mark.parametrize(
    ("statement", "named"),
    [
        ({"Effect": "Deny", "NotAction": "s3:GetObject", "Resource": "*"}, "NotAction"),
        ({"Effect": "Deny", "Action": "s3:*", "NotResource": "*"}, "NotResource"),
        (allow(Principal="*"), "Principal"),
        (allow(Condition={"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}), "IpAddress"),
        (allow(["kms:Decrypt", "s*:*"], Condition={"StringLike": {"s3:delimiter": "/"}}), "s3:delimiter"),
        (allow(Condition={"StringLike": {}}), "StringLike"),
        (allow(resource=ARN + "b/${aws:username}/*"), "aws:username"),
        (allow(resource="b/*"), "b/\\*"),
        (allow(action=[]), "Action"),
        (allow() | {"Effect": "allow"}, "Effect"),
        ({"Effect": "Allow", "Action": "s3:*"}, "Resource"),
    ],
)
def test_what_is_not_supported_is_refused_by_name(statement, named):
    with pytest.raises(S3Error, match=f"MalformedPolicyDocument.*{named}"):
        policy_of(statement)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "{}",
        "[]",
        '{"Statement": []}',
        '{"Statement": {}}',
        "[" * 4000,
        json.dumps({"Statement": allow()}) + " " * 4096,
    ],
)
def test_an_empty_or_oversized_policy_is_refused(text):
    with pytest.raises(S3Error, match="MalformedPolicyDocument"):
        parse_session_policy(text)


@pytest.mark.parametrize("policy", [None, "", "{}", "\U0001f600" * 4096])
def test_a_token_holds_its_key(policy):
    key = new_key("a" * 64, 1_900_000_000, policy, bytes(8))
    assert parse_token(key.token) == key
    assert looks_temporary(key.access_key)
    assert new_key("a" * 64, 1_900_000_000, policy, b"other").secret(b"s") != key.secret(b"s") != key.secret(b"t")


@pytest.mark.parametrize("token", ["", "FwoGZXIvYXdzE", "quintet1.", "quintet1.!", "quintet1.\xe9", "quintet1._w"])
def test_other_tokens_are_not_ours(token):
    assert parse_token(token) is None
