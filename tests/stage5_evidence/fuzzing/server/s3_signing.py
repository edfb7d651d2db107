"""Fills in what an S3 request can only have when it is sent: its date, its signatures, and digests of its body.

Without valid signatures, no fuzzed request would get past the authentication.
"""

from __future__ import annotations

import hmac
import re
import time
from base64 import b64encode
from hashlib import md5, sha256
from typing import Final
from urllib.parse import parse_qsl, quote

from fileserver.gateway.s3.temporary_keys import new_key
from tests.stage5_evidence.fuzzing.server.templates import KEYS

_SIGNER: Final = re.compile(rb"\r\nAuthorization: <signed by (\w+)>")
_URL_SIGNATURE: Final = b"&X-Amz-Signature=<signature of the URL>"
_TOKEN: Final = re.compile(rb"<token for (.*)>(?=\r\n)")
_FOR_STS: Final = re.compile(rb"GET /\?Action=|POST / ")
_POLICY: Final = re.compile(rb"<policy>(.*)</policy>", re.DOTALL)
_CHUNK: Final = re.compile(rb"chunk-signature=<signature>\r\n(.*?)\r\n", re.DOTALL)


def finished(request: bytes) -> bytes:
    """Replace the placeholders of a request, as far as mutations have left them intact."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()).encode()
    scope = now[:8] + b"/us-east-1/%b/aws4_request" % (b"sts" if _FOR_STS.match(request) else b"s3")
    head, separator, body = request.partition(b"\r\n\r\n")
    if policy := _POLICY.search(body):
        encoded = b64encode(policy[1])
        form_signature = b64encode(hmac.digest(KEYS[b"root"], encoded, "sha1"))
        body = body.replace(policy[0], encoded).replace(b"<signature of the policy>", form_signature)
    for placeholder, value in {
        b"<now>": now,
        b"<scope>": scope,
        b"<soon>": b"%d" % (time.time() + 600),
        b"<length>": b"%d" % len(body.replace(b"<signature>", bytes(64))),
        b"<md5>": b64encode(md5(body).digest()),
        b"<sha256>": _hashed(body),
    }.items():
        head = head.replace(placeholder, value)
    signer = _SIGNER.search(head)
    user = signer[1] if signer else b""
    secret = KEYS.get(b"root" if _URL_SIGNATURE in head else user, b"wrong")
    if token := _TOKEN.search(head):
        temporary = new_key(user.decode() or "anyone", int(time.time()) + 600, token[1].decode("latin-1"), bytes(8))
        head = head.replace(token[0], temporary.token.encode())
        user, secret = temporary.access_key.encode(), temporary.secret(secret)
    key = b"AWS4" + secret
    for part in scope.split(b"/"):
        key = hmac.digest(key, part, "sha256")

    def sign(algorithm: bytes, *lines: bytes) -> bytes:
        return hmac.digest(key, b"\n".join((algorithm, now, scope, *lines)), "sha256").hex().encode()

    def sign_chunk(chunk: re.Match[bytes]) -> bytes:
        nonlocal signature
        signature = sign(b"AWS4-HMAC-SHA256-PAYLOAD", signature, _hashed(b""), _hashed(chunk[1]))
        return chunk[0].replace(b"<signature>", signature)

    if _URL_SIGNATURE in head:
        _, canonical = _canonical(head.replace(_URL_SIGNATURE, b""), is_presigned=True)
        return head.replace(b"<signature of the URL>", sign(b"AWS4-HMAC-SHA256", _hashed(canonical))) + separator + body
    names, canonical = _canonical(_SIGNER.sub(b"", head))
    signature = sign(b"AWS4-HMAC-SHA256", _hashed(canonical))
    if signer:
        fields = b"Credential=%b/%b, SignedHeaders=%b, Signature=%b" % (user, scope, names, signature)
        head = head.replace(signer[0], b"\r\nAuthorization: AWS4-HMAC-SHA256 " + fields)
    return head + separator + _CHUNK.sub(sign_chunk, body)


def _canonical(head: bytes, *, is_presigned: bool = False) -> tuple[bytes, bytes]:
    """Return the names of the signed headers, and the canonical request."""
    first, *lines = head.split(b"\r\n")
    method, _, target = first.rpartition(b" ")[0].partition(b" ")
    path, _, query = target.partition(b"?")
    pairs = parse_qsl(query.decode("latin-1"), keep_blank_values=True, encoding="latin-1")
    encoded = sorted(tuple(quote(text, safe="", encoding="latin-1") for text in pair) for pair in pairs)
    headers = {name.lower(): b" ".join(value.split()) for name, _, value in (line.partition(b":") for line in lines)}
    signed = sorted(name for name in headers if name == b"host" or name.startswith(b"x-amz-"))
    if is_presigned:
        in_query = {name.lower().encode("latin-1"): value.encode("latin-1") for name, value in pairs}
        signed = in_query.get(b"x-amz-signedheaders", b"").split(b";")
        headers = dict.fromkeys(signed, b"") | in_query | headers | {b"x-amz-content-sha256": b"UNSIGNED-PAYLOAD"}
    names = b";".join(signed)
    parts = [method, path, "&".join(map("=".join, encoded)).encode()]
    parts += [*(b"%b:%b" % (name, headers[name]) for name in signed), b"", names]
    return names, b"\n".join([*parts, headers.get(b"x-amz-content-sha256", b"")])


def _hashed(data: bytes) -> bytes:
    return sha256(data).hexdigest().encode()
