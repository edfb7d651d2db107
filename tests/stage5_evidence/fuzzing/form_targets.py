"""Fuzz targets for what anonymous clients can send in a POST form to the S3 port: its body and its policy."""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Hashable
from contextlib import nullcontext, suppress
from functools import partial
from types import SimpleNamespace
from unittest import mock

from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3 import form_data, form_policy
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.form_data import Form
from fileserver.gateway.s3.form_policy import FormPolicy
from fileserver.gateway.s3.signatures import form_signature
from tests.stage5_evidence.fuzzing.containers import chunks
from tests.stage5_evidence.fuzzing.target import Target
from tests.support.forms import CONTENT_TYPE, END, form_body, part, policy_of


async def _read(pieces: list[bytes]) -> tuple[dict[str, str], bytes]:
    remaining = filter(None, pieces)

    async def receive() -> bytes:
        return next(remaining, b"")

    form, content = Form(Request("POST", b"/b", b"", {"content-type": CONTENT_TYPE}, receive)), b""
    await form.receive_fields(1)
    while piece := await form.receive_file():
        content += piece
    return form.fields, content


def _outcome(pieces: list[bytes]) -> tuple[dict[str, str], bytes] | S3Error:
    """Read a form without an event loop, which would take most of the time. Nothing has to be waited for."""
    try:
        _read(pieces).send(None)
    except StopIteration as stop:
        return stop.value
    except S3Error as error:
        return error
    raise AssertionError("the form waits for something else than its body")


def _run_form(data: bytes) -> Hashable:
    whole, in_pieces = _outcome([data]), _outcome(chunks(data, bytes([1, len(data) % 41, 3])))
    if errors := [each for each in (whole, in_pieces) if isinstance(each, S3Error)]:
        # Depending on the pieces, the parser overlooks a bare line feed in a header, or a boundary within the preamble.
        assert len(errors) == 2 or errors[0].code == "MalformedPOSTRequest"
        raise errors[0]
    assert whole == in_pieces
    fields, content = whole
    assert b"\r\n\r\n%b\r\n--frontier" % content in data
    if signature := form_signature(fields):
        signature.verify(Request("POST", b"/b", b"", {}, None), b"secret")
    return len(fields), bool(content)


FORM = Target(
    "form",
    (form_data,),
    _run_form,
    (S3Error,),
    lambda: [
        form_body({"key": "a/${filename}", "Content-Type": "image/png"}, b"\r\n--front", after=part("submit", "")),
        b"preamble\r\n" + part("x-amz-meta-a", "é") + form_body({"x-amz-meta-a": ""}, b"", "C:\\a") + b"epilogue",
    ],
    tokens=(
        *(END, b"\r\n--frontier\r\n", b"\r\n", b"${filename}", b'; filename="', b"%22", b"Content-Length: 1\r\n"),
        *(part(name, "a") for name in ("file", "key", "content-md5")),
        part("policy", "") + part("AWSAccessKeyId", "é") + part("signature", "é"),
    ),
    environment=partial(
        mock.patch.multiple,
        form_data,
        FIELDS_BYTES_MAX=700,
        OVERHEAD_BYTES_MAX=1000,
        asyncio=SimpleNamespace(timeout=nullcontext),
    ),
)

_FIELDS = {"bucket": "b", "key": "a/$", "content-type": "image/png"}


def _run_policy(data: bytes) -> Hashable:
    policy = FormPolicy.parse(b64encode(data).decode())
    assert policy.sizes.start >= 0
    for fields, now in ((_FIELDS | {"x-never-covered": ""}, 0), (_FIELDS, 1e12)):
        with suppress(S3Error):
            policy.check(fields, now)
            raise AssertionError(f"the policy allows {fields} at {now}")
    policy.check(_FIELDS, 0)
    return policy.sizes.start.bit_length(), policy.sizes.stop.bit_length()


def _policies() -> list[bytes]:
    conditions = ({"bucket": "b"}, ["eq", "$key", "a/$"], ["starts-with", "$Content-Type", "image/"])
    return [b64decode(policy_of(*conditions, *more)) for more in ([], [["content-length-range", 1, "1000"]])]


FORM_POLICY = Target(
    "form-policy",
    (form_policy,),
    _run_policy,
    (S3Error,),
    _policies,
    tokens=(
        rb"\$",
        rb"\v",
        rb"\ud800",
        b", ",
        b"{}, ",
        b"[], ",
        b"null",
        b"1e999",
        b"-",
        b'"conditions": [], ',
        b"+23:59",
    ),
)
