"""Random policies and requests, against a model of Amazon's rules."""

import json
import re
from collections import Counter
from contextlib import ExitStack
from random import Random

import pytest
from botocore.exceptions import ClientError

from fileserver.gateway.s3.session_policies import ARN, parse_session_policy
from tests.support.s3.session_policy_model import is_allowed
from tests.support.s3_clients import s3_client, temporary_s3_client
from tests.support.without_raft import server_without_raft

BUCKETS = ("lake", "lake2")
KEYS = ("t/a", "t/A", "t/a b", "t/a+b", "t/a%20b", "t/*", "t/?$", "t/\u00e9", "t2/a", "t", "u/:s3:::lake/t/a")
PREFIXES = ("", "t", "t/", "t/a", "t/*", "t2/")
ACTIONS = """GetObject GetObjectVersion PutObject DeleteObject DeleteObjectVersion GetObjectTagging PutObjectTagging
    DeleteObjectTagging GetObjectVersionTagging PutObjectVersionTagging DeleteObjectVersionTagging AbortMultipartUpload
    ListMultipartUploadParts ListBucket ListBucketVersions ListBucketMultipartUploads GetBucketLocation
    ListAllMyBuckets GetObjectAttributes GetObjectVersionAttributes""".split()  # noqa: SIM905 - a list takes 20 lines
WIDE_ACTIONS = ("*", "s3:*", "s3:*", "S3:get*", "s3:*Object", "s3:*Tagging", "s?:List*", "s3:*Version*")
ARN_STARTS = (*[ARN] * 8, "arn:*:s3:::", "arn:aws:s3:*:*:")
NO_ACTION = ("no policy can allow this",)


def random_pattern(random, text):
    """Return a pattern that is likely to match a text, or nearly."""
    symbols = [f"${{{each}}}" if each in "*?$" and random.random() < 0.7 else each for each in text]
    for _ in range(random.choice((0, 1, 1, 2, 3))):
        start = random.randint(0, len(symbols))
        replacement, length = random.choice((("*", 99), ("*", 99), ("*", 3), ("*", 0), ("?", 1), ("", 1)))
        symbols[start : start + length] = [replacement]
    return "".join(symbols)


def one_or_more(random, make):
    return random.choice((make(), [make() for _ in range(random.randint(1, 4))]))


def random_path(random):
    return random.choice(BUCKETS) + random.choice(("", *[f"/{random.choice(KEYS)}"] * 3))


def random_statement(random):
    """Return a statement that is accepted, so only an Allow has actions and ARNs that match nothing."""
    effect = random.choice(("Allow", "Allow", "Allow", "Deny"))

    def action():
        name = random.choice(ACTIONS)
        others = [f"s3:{name[: random.randint(0, len(name))]}*", f"s3:{name.upper()}", f"kms:{name}"]
        if effect == "Allow":
            others += [f"s3:{random_pattern(random, name)}", name]
        return random.choice((f"s3:{name}", random.choice(WIDE_ACTIONS), random.choice(others)))

    def resource():
        if random.random() < 0.15:
            return random.choice(("*", "arn:*", f"{ARN}*"))
        path = random_pattern(random, random_path(random))
        if effect == "Allow":
            return random.choice((*ARN_STARTS, "arn:aws:kms:::")) + path
        is_valid = re.fullmatch(r"[^/:]+(/.*)?", path) and path == path.strip()
        return random.choice(ARN_STARTS) + path if is_valid else resource()

    def prefix():
        return random_pattern(random, random.choice(PREFIXES))

    statement = {
        "Effect": effect,
        "Action": one_or_more(random, action),
        "Resource": one_or_more(random, resource),
    }
    if operators := random.sample(("StringLike", "StringEquals"), random.choice((0, 0, 0, 0, 1, 1, 2))):
        key = random.choice(("s3:prefix", "S3:Prefix"))
        statement["Condition"] = {each: {key: one_or_more(random, prefix)} for each in operators}
    if effect == "Deny":  # Each of its actions needs a resource of its kind, and only listings have a prefix.
        resources = statement["Resource"] if isinstance(statement["Resource"], list) else [statement["Resource"]]
        contents = [f"{each}*" for each in resources if each.endswith("/")]  # A folder alone is refused.
        statement["Resource"] = [*resources, *contents, f"{ARN}unused", f"{ARN}unused/*"]
        if operators:
            statement["Action"] = "s3:List*"
    return statement


def random_policy(random):
    return {"Statement": one_or_more(random, lambda: random_statement(random))}


@pytest.mark.parametrize("seed", range(3))
def test_policies_decide_like_the_model(seed):
    random = Random(seed)
    outcomes = Counter()
    for _ in range(300):
        policy = random_policy(random)
        parsed = parse_session_policy(json.dumps(policy))
        for _ in range(30):
            action, path, prefix = random.choice(ACTIONS), random_path(random), random.choice((None, *PREFIXES))
            expected = is_allowed(policy, action, path, prefix)
            assert parsed.allows(f"s3:{action}", ARN + path, prefix) == expected, (policy, action, path, prefix)
            outcomes[expected] += 1
    assert min(outcomes[True], outcomes[False]) > 500


def random_requests(random):
    """Yield each operation with random arguments, and with what Amazon's API reference says that it needs."""
    bucket, key, prefix = random.choice(BUCKETS), random.choice(KEYS), random.choice(PREFIXES)
    path = f"{bucket}/{key}"
    in_bucket = {"Bucket": bucket}
    target = in_bucket | {"Key": key}
    version, suffix = random.choice((({}, ""), ({"VersionId": "null"}, "Version")))
    get, put, put_tags = ("GetObject", path), ("PutObject", path), ("PutObjectTagging", path)
    get_version, delete = (f"GetObject{suffix}", path), (f"DeleteObject{suffix}", path)

    yield "list_buckets", {}, [("ListAllMyBuckets", "*")]
    yield "head_bucket", in_bucket, [("ListBucket", bucket)]
    yield "get_bucket_location", in_bucket, [("GetBucketLocation", bucket)]
    listing = in_bucket | {"Prefix": prefix}
    yield random.choice(("list_objects", "list_objects_v2")), listing, [("ListBucket", bucket, prefix)]
    yield "list_object_versions", listing, [("ListBucketVersions", bucket, prefix)]
    yield "list_multipart_uploads", listing, [("ListBucketMultipartUploads", bucket, prefix)]

    yield random.choice(("get_object", "head_object")), target | version, [get_version]
    get_attributes = (f"GetObject{suffix}Attributes", path)
    yield "get_object_attributes", target | version | {"ObjectAttributes": ["ETag"]}, [get_version, get_attributes]
    yield "get_object_tagging", target | version, [(f"GetObject{suffix}Tagging", path)]
    yield "put_object_tagging", target | version | {"Tagging": {"TagSet": []}}, [(f"PutObject{suffix}Tagging", path)]
    yield "delete_object_tagging", target | version, [(f"DeleteObject{suffix}Tagging", path)]
    yield "delete_object", target | version, [delete]
    yield "delete_object", target | {"IfMatch": '"guess"'}, [("DeleteObject", path), get]
    yield "delete_objects", in_bucket | {"Delete": {"Objects": [{"Key": key} | version]}}, [delete]
    yield "put_object", target | random.choice(({}, {"IfNoneMatch": "*"})), [put]
    yield "put_object", target | {random.choice(("IfMatch", "IfNoneMatch")): '"guess"'}, [put, get]
    yield random.choice(("put_object", "create_multipart_upload")), target | {"Tagging": "a=b"}, [put, put_tags]

    source_name = random.choice(("plain", "tagged"))
    source = {"CopySource": {"Bucket": "lake", "Key": f"t/{source_name}"} | version}
    get_source = (f"GetObject{suffix}", f"lake/t/{source_name}")
    copy_tags = [(f"GetObject{suffix}Tagging", "lake/t/tagged"), put_tags] if source_name == "tagged" else []
    yield "copy_object", target | source, [put, get_source, *copy_tags]
    yield "copy_object", target | source | {"TaggingDirective": "REPLACE"}, [put, get_source]

    upload = target | {"UploadId": "missing"}
    yield "create_multipart_upload", target, [put]
    yield "upload_part", upload | {"PartNumber": 1}, [put]
    yield "upload_part_copy", upload | source | {"PartNumber": 1}, [put, get_source]
    yield "complete_multipart_upload", upload, [put]
    yield "list_parts", upload, [("ListMultipartUploadParts", path)]
    yield "abort_multipart_upload", upload, [("AbortMultipartUpload", path)]

    yield "create_bucket", {"Bucket": "missing"}, NO_ACTION
    yield random.choice(("get_bucket_versioning", "delete_bucket_policy")), in_bucket, NO_ACTION
    yield random.choice(("get_object_acl", "get_object_retention", "get_object_legal_hold")), target, NO_ACTION
    yield "put_object", target | {"ObjectLockLegalHoldStatus": "ON"}, NO_ACTION


def is_denied(s3, operation, arguments):
    try:
        response = getattr(s3, operation)(**arguments)
    except ClientError as error:
        status = error.response["ResponseMetadata"]["HTTPStatusCode"]
        if status >= 500:
            raise
        return status == 403
    if "Body" in response:
        response["Body"].read()
    return any(each["Code"] == "AccessDenied" for each in response.get("Errors", ()))


@pytest.mark.full
def test_requests_are_denied_like_in_the_model():
    random = Random(0)
    outcomes = set()
    with server_without_raft() as server, ExitStack() as stack:
        port = server.address(1, "s3").port
        parent = stack.enter_context(s3_client(port, "anna", "any"))
        for bucket in BUCKETS:
            parent.create_bucket(Bucket=bucket)
        parent.put_object(Bucket="lake", Key="t/plain")
        parent.put_object(Bucket="lake", Key="t/tagged", Tagging="a=b")
        for _ in range(40):
            # Requests that need several actions would otherwise hardly ever lack just one.
            some = [f"s3:{each}" for each in ACTIONS if random.random() < 0.6]
            wide = {"Effect": "Allow", "Action": some, "Resource": random.choice(("*", "*", f"{ARN}lake/t/*"))}
            policy = {"Statement": [wide, random_statement(random), random_statement(random)]}
            with temporary_s3_client(port, "anna", "any", policy) as s3:
                for operation, arguments, needs in random_requests(random):
                    expected = needs is NO_ACTION or not all(is_allowed(policy, *each) for each in needs)
                    assert is_denied(s3, operation, arguments) == expected, (policy, operation, arguments)
                    if needs is not NO_ACTION:
                        outcomes.add((operation, expected))
    assert all((operation, not expected) in outcomes for operation, expected in outcomes), "each has both outcomes"
