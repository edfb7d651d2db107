"""The body, the signature and the policy of a POST form."""

import asyncio
from base64 import b64encode

import pytest
from botocore import auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.form_data import FIELDS_BYTES_MAX, Form
from fileserver.gateway.s3.form_policy import FormPolicy
from fileserver.gateway.s3.signatures import form_signature
from tests.support.forms import CONTENT_TYPE, END, form_body, part, policy_of

pytestmark = pytest.mark.covered

ANNA = Credentials("team/änna", "secret")
SIGNERS = {"v4": auth.S3SigV4PostAuth(ANNA, "s3", "moon-1"), "v2": auth.HmacV1PostAuth(ANNA)}


def code_of(function, *arguments, **keywords):
    try:
        function(*arguments, **keywords)
    except S3Error as error:
        return error.code
    return None


# The body


def read(body, piece_bytes=1 << 20, content_type=CONTENT_TYPE):
    pieces = (body[at : at + piece_bytes] for at in range(0, len(body), piece_bytes))

    async def receive():
        return next(pieces, b"")

    async def run():
        form, content = Form(Request("POST", b"/b", b"", {"content-type": content_type}, receive)), b""
        await form.receive_fields(100)
        while piece := await form.receive_file():
            content += piece
        assert await form.receive_file() == b""
        return form.fields, content

    return asyncio.run(run())


@pytest.mark.parametrize("piece_bytes", [1, 7, 1000])
@pytest.mark.parametrize("content", [b"", b"\r\n", b"\r\n--frontie\r\n--\r"])
def test_a_form_is_read_however_it_is_cut(piece_bytes, content):
    body = part("X-Amz-Meta-A", "1") + form_body({"Key": "é", "x-amz-meta-a": "2"}, content, after=part("key", "late"))
    assert read(body, piece_bytes) == ({"x-amz-meta-a": "1,2", "key": "é"}, content)


@pytest.mark.parametrize(("given", "used"), [("é %22.png", 'é ".png'), ("C:\\a\\b", "b"), ("../../b", "b"), (None, "")])
def test_the_name_of_the_file_loses_its_folders(given, used):
    assert read(form_body({"key": "a/${filename}"}, filename=given))[0] == {"key": f"a/{used}"}


def test_a_form_that_is_cut_off_anywhere_is_refused():
    body = form_body({"key": "k"}, after=part("submit", "Upload")).rstrip()
    assert {code_of(read, body[:size]) for size in range(len(body))} == {"MalformedPOSTRequest"}


@pytest.mark.parametrize("piece_bytes", [1000, 1 << 20])
@pytest.mark.parametrize(
    ("body", "code"),
    [
        (form_body({"a": "x" * (FIELDS_BYTES_MAX - 200)}, bytes(200_000)), None),
        (form_body({"a": "x" * FIELDS_BYTES_MAX}), "MaxPostPreDataLengthExceededError"),
        (b"\r\n" * FIELDS_BYTES_MAX + form_body({}), "MaxPostPreDataLengthExceededError"),
        (form_body({"a": "${filename}" * 100}, filename="x" * 1000), "MaxPostPreDataLengthExceededError"),
        (form_body({}, after=part("a", bytes(200_000))), "MaxMessageLengthExceeded"),
        (form_body({}) + bytes(200_000), "MaxMessageLengthExceeded"),
        (form_body({}, after=part("a", "") * 1000), "MalformedPOSTRequest"),
        (form_body({}, after=part("file", "second")), "InvalidArgument"),
        (form_body({}, after=part("Content-MD5", "late")), "InvalidArgument"),
        (form_body({"key": "a", "KEY": "b"}), "InvalidArgument"),
        (form_body({"key": b"\xff"}), "InvalidArgument"),
        (part("key", "k") + END, "InvalidArgument"),
    ],
    ids=lambda value: len(value) if isinstance(value, bytes) else value,
)
def test_limits_and_mistakes(body, code, piece_bytes):
    assert code_of(read, body, piece_bytes) == code


def test_a_form_needs_a_boundary():
    assert code_of(read, form_body({}), content_type="multipart/form-data") == "MalformedPOSTRequest"


def test_fields_that_keep_dripping_run_out_of_time():
    async def receive():
        await asyncio.sleep(0.002)
        return b"x"

    form = Form(Request("POST", b"/b", b"", {"content-type": CONTENT_TYPE}, receive))
    assert code_of(asyncio.run, form.receive_fields(0.02)) == "RequestTimeout"


# The signature


def signed(version):
    request = AWSRequest("POST", "http://127.0.0.1:1/b")
    SIGNERS[version].add_auth(request)
    return {name.lower(): value for name, value in request.context["s3-presign-post-fields"].items()}


@pytest.mark.parametrize("version", SIGNERS)
def test_a_signature_covers_the_policy(version):
    fields = signed(version)
    signature = form_signature(fields)
    assert signature.access_key.encode("latin-1").decode() == ANNA.access_key
    signature.verify(None, b"secret")
    assert code_of(signature.verify, None, b"another") == "SignatureDoesNotMatch"
    for policy in (policy_of(), "€"):
        assert code_of(form_signature(fields | {"policy": policy}).verify, None, b"secret") == "SignatureDoesNotMatch"


@pytest.mark.parametrize("version", SIGNERS)
def test_a_signature_needs_all_its_fields(version):
    fields = signed(version)
    for missing in fields:
        assert code_of(form_signature, {name: fields[name] for name in fields.keys() - {missing}}) == "InvalidArgument"
    assert form_signature({"policy": fields["policy"]}) is None


@pytest.mark.parametrize("name", ["x-amz-algorithm", "x-amz-date", "x-amz-credential"])
def test_a_malformed_signature(name):
    assert code_of(form_signature, signed("v4") | {name: "x"}) == "InvalidArgument"


# The policy


@pytest.mark.parametrize(
    ("conditions", "fields", "is_allowed"),
    [
        ([{"KEY": "a"}, ["EQ", "$Acl", "private"]], {"key": "a", "acl": "private"}, True),
        ([{"key": "a"}], {"key": "A"}, False),
        ([{"key": "a"}], {"key": "ab"}, False),
        ([{"key": "a"}], {}, False),
        ([["Starts-With", "$key", "a/"]], {"key": "a/b,c"}, True),
        ([["starts-with", "$key", "a/"]], {"key": "b/a/"}, False),
        ([["starts-with", "$key", "a/b"], ["starts-with", "$key", "a/"]], {"key": "a/c"}, False),
        ([["starts-with", "$x-amz-meta-a", ""]], {}, True),
        ([["starts-with", "$x-amz-meta-a", "a"]], {}, False),
        ([["starts-with", "$Content-Type", "image/"]], {"content-type": "image/png, image/gif"}, True),
        ([["starts-with", "$Content-Type", "image/"]], {"content-type": "image/png,text/html"}, False),
        ([], {"x-ignore-a": "", "policy": "", "signature": "", "awsaccesskeyid": "", "x-amz-checksum-sha1": ""}, True),
        *(([], {name: ""}, False) for name in ("bucket", "content-disposition", "redirect", "policy2", "x-amz-date")),
    ],
)
def test_conditions(conditions, fields, is_allowed):
    policy = FormPolicy.parse(policy_of(*conditions))
    assert code_of(policy.check, fields, 0) == (None if is_allowed else "AccessDenied")


def test_every_range_of_sizes_applies():
    policy = policy_of(["content-length-range", "3", 100], ["Content-Length-Range", 0, 10])
    assert FormPolicy.parse(policy).sizes == range(3, 11)


@pytest.mark.parametrize(
    "date", ["1970-01-01T00:01:00Z", "1970-01-01T00:01:00.000000000Z", "1970-01-01T01:01:00+01:00"]
)
def test_expiry(date):
    policy = FormPolicy.parse(policy_of(expiration=date))
    assert [code_of(policy.check, {}, now) for now in (60, 60.1)] == [None, "AccessDenied"]


def test_a_policy_can_be_written_as_in_amazons_documentation():
    text = rb'{"expiration": "2999-01-01T00:00:00Z", "conditions": [{"key": "\$\v\\$,]"}, ], }'
    FormPolicy.parse(b64encode(text).decode() + "\r\n").check({"key": "$\v\\$,]"}, 0)


@pytest.mark.parametrize(
    "policy",
    [
        *("", "é", "e30", b"[]", b"\xff", b"[" * 9000, b'{"conditions": []}'),
        b'{"expiration": "2999-01-01T00:00:00Z", "Conditions": []}',
        b'{"expiration": "2999-01-01T00:00:00Z", "conditions": {}}',
        b'{"expiration": "2999-01-01T00:00:00Z", "conditions": [{"key": "a"}], "conditions": []}',
        *(policy_of(expiration=each) for each in (1, "2999-01-01", "2999-01-01 00:00:00Z", "2999-13-01T00:00:00Z")),
        *map(policy_of, ({}, [], "abc", {"a": 1}, {"a": "", "b": ""}, ["eq", "key", ""], ["ends-with", "$key", ""])),
        *(policy_of(["content-length-range", *each]) for each in ([1], [-1, 1], [0, 1.5], [0, True], [0, None])),
    ],
    ids=lambda _: "",
)
def test_a_malformed_policy(policy):
    encoded = b64encode(policy).decode() if isinstance(policy, bytes) else policy
    assert code_of(FormPolicy.parse, encoded) == "InvalidPolicyDocument"
