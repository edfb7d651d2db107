"""Amazon's signatures, versions 4 and 2, in headers, presigned URLs and forms. Pure: secrets and time are passed in."""

from __future__ import annotations

import hmac
import re
from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from email.utils import mktime_tz, parsedate_tz
from functools import lru_cache
from hashlib import sha256
from itertools import product
from typing import Final, TypeAlias
from urllib.parse import parse_qsl, quote, unquote_to_bytes

import attrs

from fileserver.gateway.http.conditions import HEADERS as CONDITION_HEADERS
from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3.checksums import OF_EMPTY_CONTENT
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.s3.links import PATH_PARAMETER
from fileserver.model.s3.signing import (
    ALGORITHM,
    EXPIRES_SECONDS_MAX,
    UNSIGNED_PAYLOAD,
    canonical_query,
    sign,
    signing_key,
    string_to_sign,
)

CONTENT_SHA256: Final = "x-amz-content-sha256"
_SKEW_SECONDS_MAX: Final = 15 * 60
_EMPTY_SHA256: Final = sha256().hexdigest()
_V4_PARAMETERS: Final = tuple(
    f"X-Amz-{name}" for name in ("Algorithm", "Credential", "SignedHeaders", "Signature", "Date", "Expires")
)
_V2_PARAMETERS: Final = ("AWSAccessKeyId", "Signature", "Expires")
_V4_FIELDS: Final = ("x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature")
_V2_FIELDS: Final = ("awsaccesskeyid", "signature")
_V2_SIGNED_PARAMETERS: Final = re.compile(
    "accelerate|acl|analytics|cors|delete|inventory|lifecycle|location|logging|metrics|notification|object-lock"
    "|partNumber|policy|replication|requestPayment|restore|select|select-type|tagging|torrent|uploadId|uploads"
    "|versionId|versioning|versions|website|response-(cache-control|content-(disposition|encoding|language|type)|expires)"
)
_is_presigned: Final = re.compile(
    rb"(?:^|&)(?:X-Amz-(?:Algorithm|Credential|Signature)|AWSAccessKeyId|Signature)="
).search
_is_moved_header: Final = re.compile("(?i)x-amz-|content-(?!length)|cache-control").match
_is_safeguard: Final = re.compile("if-(none-)?match|content-md5|x-amz-(checksum|object-lock)-.*").fullmatch
_is_never_moved: Final = re.compile(
    "host|content-length|transfer-encoding|authorization|origin|referer|sec-.*"
).fullmatch
"""The headers that frame a request or name its origin. A URL can't replace them."""
is_header_name: Final = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII).fullmatch
has_control_character: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]").search
_is_timestamp: Final = re.compile(r"[0-9]{8}T[0-9]{6}Z").fullmatch
_is_number: Final = re.compile(r"-?[0-9]{1,18}").fullmatch
_is_canonical_path: Final = re.compile(rb"[-A-Za-z0-9._~/]*").fullmatch
_SPACES: Final = re.compile(r"[ \t]+")
_FREE_TEXT_HEADERS: Final = ("content-disposition", "x-amz-meta-")

Query: TypeAlias = Sequence[tuple[str, str]]
"""Names and values, decoded as Latin-1 like headers."""


@attrs.define(slots=True)
class ChunkVerifier:
    """Checks the signatures of a body's chunks and of its trailer, each of which covers the one before."""

    _key: bytes = attrs.field(repr=False)
    _time_and_scope: str
    _previous: str

    def verify_chunk(self, sha256_hex: str, signature: str) -> None:
        """Check the next chunk. Raises S3Error."""
        self._verify("PAYLOAD", f"{_EMPTY_SHA256}\n{sha256_hex}", signature)

    def verify_trailer(self, trailers: dict[str, str], signature: str) -> None:
        """Check the headers that follow the last chunk. Raises S3Error."""
        text = "".join(f"{name}:{value}\n" for name, value in sorted(trailers.items()))
        self._verify("TRAILER", sha256(text.encode("latin-1")).hexdigest(), signature)

    def _verify(self, kind: str, hashes: str, signature: str) -> None:
        text = f"{ALGORITHM}-{kind}\n{self._time_and_scope}\n{self._previous}\n{hashes}"
        if not _is_signature_v4(signature, self._key, text):
            raise _mismatch(StringToSign=text, SignatureProvided=signature)
        self._previous = signature


@attrs.define(slots=True)
class SignatureV4:
    """A signature of version 4 that is well-formed and in date."""

    access_key: str
    _scope: str
    _signed_headers: str
    _signature: str
    _timestamp: str
    _payload_hash: str

    def verify(self, request: Request, secret: bytes) -> ChunkVerifier | None:
        """Check the signature, and return what checks the body's chunks if it may have any. Raises S3Error."""
        names = self._signed_headers.split(";")
        query = _query_of(request)
        headers = request.headers
        if "authorization" not in headers:
            headers = _covered_headers_in(query) | headers
        unsigned = [name for name in headers if (name.startswith("x-amz-") or name == "host") and name not in names]
        if unsigned:
            implied = _headers_in(query) | {CONTENT_SHA256: self._payload_hash}
            if self._payload_hash == UNSIGNED_PAYLOAD:  # Anyone with such a URL chooses the content anyway.
                implied[CONTENT_SHA256] = headers.get(CONTENT_SHA256, "")
            unsigned = [name for name in unsigned if implied.get(name) != headers[name]]
            if unsigned:
                why = "The request has headers that aren't signed."
                raise S3Error("AccessDenied", why, HeadersNotSigned=", ".join(unsigned))
        query_line = canonical_query([pair for pair in query if pair[0] != "X-Amz-Signature"]) if query else ""
        key = signing_key(secret, self._scope)
        time_and_scope = f"{self._timestamp}\n{self._scope}"
        canonical = text = ""
        for path, header_lines in product(_spellings(request.raw_path), _header_spellings(headers, names)):
            lines = (request.method, path, query_line, header_lines, self._signed_headers, self._payload_hash)
            canonical = "\n".join(lines)
            text = string_to_sign(time_and_scope, canonical)
            if _is_signature_v4(self._signature, key, text):
                is_streamed = self._payload_hash.startswith("STREAMING-")
                return ChunkVerifier(key, time_and_scope, self._signature) if is_streamed else None
        raise _mismatch(
            [name for name in names if name not in headers],
            AWSAccessKeyId=self.access_key,
            StringToSign=text,
            SignatureProvided=self._signature,
            CanonicalRequest=canonical,
        )


@attrs.define(slots=True)
class SignatureV2:
    """A signature of version 2 that is well-formed and in date."""

    access_key: str
    _signature: str
    _date: str

    def verify(self, request: Request, secret: bytes) -> None:
        """Check the signature. Raises S3Error."""
        query = _query_of(request)
        headers = _headers_in(query) | request.headers
        lines = [request.method, headers.get("content-md5", ""), headers.get("content-type", ""), self._date]
        # Without an argument, strip() would also remove 0x85 and 0xA0, with which letters can end in UTF-8.
        lines += [f"{name}:" + headers[name].strip(" \t") for name in sorted(headers) if name.startswith("x-amz-")]
        # Unless the path in the query is signed, a signature for ListBuckets would open all of the user's files.
        path_parameter = None if request.resource.strip(b"/") else PATH_PARAMETER
        signed = [
            f"{name}={value}" if value else name
            for name, value in sorted(query)
            if name == path_parameter or _V2_SIGNED_PARAMETERS.fullmatch(name)
        ]
        path = request.resource.decode("latin-1")
        suffix = f"?{'&'.join(signed)}" if signed else ""
        text = ""
        resources = (f"{path}/", path) if path.count("/") == 1 else (path,)  # Some sign a bucket as /bucket/.
        for resource in resources:
            text = "\n".join((*lines, resource + suffix))
            if _is_signature_v2(self._signature, secret, text):
                return
        fields = {"AWSAccessKeyId": self.access_key, "StringToSign": text, "SignatureProvided": self._signature}
        is_type_in_url = headers.get("content-type") == _headers_in(query).get("content-type")
        if _is_presigned(request.raw_query) and not is_type_in_url:
            why = (
                "The signature is wrong. In version 2 it covers Content-Type, which browsers add by themselves. "
                "Presign the URL with the type that is sent, or with version 4. Otherwise check the secret key."
            )
            raise S3Error("SignatureDoesNotMatch", why, None, **fields)
        raise _mismatch(**fields)


@attrs.define(slots=True)
class FormSignature:
    """A well-formed signature of a form's policy. The policy says when it expires."""

    access_key: str
    _signature: str
    _policy: str
    _scope: str | None = None
    """None in version 2."""

    def verify(self, _request: Request, secret: bytes) -> None:
        """Check the signature. Raises S3Error."""
        if self._scope is None:
            is_right = _is_signature_v2(self._signature, secret, self._policy)
        else:
            is_right = _is_signature_v4(self._signature, signing_key(secret, self._scope), self._policy)
        if not is_right:
            raise _mismatch(
                AWSAccessKeyId=self.access_key, StringToSign=self._policy, SignatureProvided=self._signature
            )


Signature: TypeAlias = SignatureV4 | SignatureV2


def is_signed(request: Request) -> bool:
    """Return whether a request claims to have a signature."""
    return bool(request.headers.get("authorization") or _is_presigned(request.raw_query))


def has_s3_signature(request: Request) -> bool:
    """Return whether a request claims to have one of Amazon's signatures, as opposed to any other credentials."""
    authorization = request.headers.get("authorization", "")
    return authorization.startswith((f"{ALGORITHM} ", "AWS ")) or bool(_is_presigned(request.raw_query))


def signature_of(request: Request, now: float) -> Signature:
    """Return the signature of a request that `is_signed`. Raises S3Error if it is malformed or out of date."""
    authorization = request.headers.get("authorization")
    if not authorization:
        parameters = dict(_query_of(request))
        if any(name in parameters for name in _V4_PARAMETERS):
            return _presigned_v4(request, parameters, now, "s3")
        return _presigned_v2(parameters, now)
    if _is_presigned(request.raw_query):
        raise _bad_authorization("Sign either with the Authorization header or in the query, not both.")
    scheme, _, rest = authorization.partition(" ")
    if scheme == ALGORITHM:
        return _header_v4(request, rest, now, "s3", request.headers.get(CONTENT_SHA256))
    access_key, _, signature = rest.rpartition(":")
    if scheme != "AWS" or not access_key:
        raise _bad_authorization(f"Authorization must be a signature of the type {ALGORITHM} or AWS.")
    _checked_time(request, now)
    return SignatureV2(access_key, signature, "" if "x-amz-date" in request.headers else request.headers["date"])


def sts_signature(request: Request, body: bytes, now: float) -> SignatureV4:
    """Return the signature of a request to STS, which always covers the body. Raises as `signature_of`."""
    body_hash = sha256(body).hexdigest()
    scheme, _, rest = request.headers.get("authorization", "").partition(" ")
    if scheme == ALGORITHM:
        return _header_v4(request, rest, now, "sts", body_hash)
    if scheme:
        raise _bad_authorization(f"Authorization must be a signature of the type {ALGORITHM}.")
    presigned = _presigned_v4(request, dict(_query_of(request)), now, "sts")
    return attrs.evolve(presigned, payload_hash=body_hash)


def form_signature(fields: Mapping[str, str]) -> FormSignature | None:
    """Return the signature in a form's fields, which have lower-case names; None without one. Raises S3Error."""
    is_v4 = "x-amz-credential" in fields or "x-amz-signature" in fields
    if not is_v4 and fields.keys().isdisjoint(_V2_FIELDS):
        return None
    names = ("policy", *(_V4_FIELDS if is_v4 else _V2_FIELDS))
    if missing := next((name for name in names if name not in fields), None):
        raise S3Error("InvalidArgument", f"A signed form needs the field {missing} before file.", ArgumentName=missing)
    policy, *values = (fields[name].encode().decode("latin-1") for name in names)
    if not is_v4:
        access_key, signature = values
        return FormSignature(access_key, signature, policy)
    algorithm, credential, timestamp, signature = values
    if algorithm != ALGORITHM:
        raise S3Error("InvalidArgument", f"x-amz-algorithm must be {ALGORITHM}.", ArgumentName="x-amz-algorithm")
    if _parse_timestamp(timestamp) is None:
        raise S3Error("InvalidArgument", "x-amz-date must be like 20260131T235959Z.", ArgumentName="x-amz-date")
    access_key, scope = _split_credential(credential, timestamp, "s3", "InvalidArgument")
    return FormSignature(access_key, signature, policy, scope)


def check_expiry(request: Request, now: float) -> None:
    """Raise S3Error if a request has a presigned URL that has expired, no matter who signed it."""
    if _is_presigned(request.raw_query):
        try:
            signature_of(request, now)
        except S3Error as error:
            if "Expires" in error.fields:
                raise


def check_safeguards(request: Request) -> None:
    """Raise S3Error if a change lacks a condition, checksum or protection that its presigned URL names as signed.

    Verifying the signature would reveal that too, but a cluster without users doesn't verify any.
    """
    if request.method in ("GET", "HEAD") or not _is_presigned(request.raw_query):
        return
    signed = dict(_query_of(request)).get("X-Amz-SignedHeaders", "").split(";")
    given = request.headers.keys() | {name.lower() for name, _ in _query_of(request)}
    if missing := [name for name in signed if _is_safeguard(name) and name not in given]:
        raise _mismatch(missing)


def parameter_in_query(request: Request, name: str) -> str | None:
    """Return the value of a parameter, whose name is given in lower case."""
    return next((value for spelling, value in _query_of(request) if spelling.lower() == name), None)


def headers_in_query(request: Request) -> dict[str, str]:
    """Return the headers that signers move into the query of a presigned URL. Raises S3Error."""
    query = _query_of(request)
    headers = _headers_in(query)
    if "authorization" not in request.headers:
        headers |= _covered_headers_in(query)
    # Whoever holds the URL could otherwise replace its condition or checksum with an unsigned header.
    for name, value in headers.items():
        is_hash = name == CONTENT_SHA256 and value != UNSIGNED_PAYLOAD
        is_binding = is_hash or name.startswith(("if-", "content-md5"))
        if is_binding and request.headers.get(name, value) != value:
            raise S3Error("AccessDenied", f"The header {name} differs from its value in the URL. Leave it out.")
    # Amazon's SDK for JavaScript doesn't know the content when it signs, and adds the checksum of an empty one.
    for name, _ in headers.items() & OF_EMPTY_CONTENT.items():
        del headers[name]
        headers.pop("x-amz-sdk-checksum-algorithm", None)
    return headers


# Parsing


def _header_v4(request: Request, text: str, now: float, service: str, payload_hash: str | None) -> SignatureV4:
    code = "AuthorizationHeaderMalformed"
    parts = dict([part.strip().partition("=")[::2] for part in text.split(",")])
    if parts.keys() != {"Credential", "SignedHeaders", "Signature"}:
        raise S3Error(code, "Authorization must have Credential, SignedHeaders and Signature, separated by commas.")
    timestamp = _checked_time(request, now)
    access_key, scope = _split_credential(parts["Credential"], timestamp, service, code)
    if payload_hash is None:
        raise S3Error("InvalidRequest", f"A signed request needs the header {CONTENT_SHA256}.")
    return SignatureV4(access_key, scope, parts["SignedHeaders"], parts["Signature"], timestamp, payload_hash)


def _presigned_v4(request: Request, parameters: dict[str, str], now: float, service: str) -> SignatureV4:
    code = "AuthorizationQueryParametersError"
    if not all(name in parameters for name in _V4_PARAMETERS):
        raise S3Error(code, f"A presigned URL needs the parameters {', '.join(_V4_PARAMETERS)}.")
    algorithm, credential, signed_headers, signature, timestamp, expires = map(parameters.__getitem__, _V4_PARAMETERS)
    if algorithm != ALGORITHM:
        raise S3Error(code, f"X-Amz-Algorithm must be {ALGORITHM}.")
    if (signed_at := _parse_timestamp(timestamp)) is None:
        raise S3Error(code, "X-Amz-Date must be like 20260131T235959Z.")
    if not (_is_number(expires) and 0 <= int(expires) <= EXPIRES_SECONDS_MAX):
        raise S3Error(code, f"X-Amz-Expires must be from 0 to {EXPIRES_SECONDS_MAX} seconds, which is a week.")
    access_key, scope = _split_credential(credential, timestamp, service, code)
    if signed_at > now + _SKEW_SECONDS_MAX:
        raise S3Error("AccessDenied", "Request is not valid yet", ServerTime=_iso(now))
    _require_unexpired(signed_at + int(expires), now)
    payload_hash = parameters.get("X-Amz-Content-Sha256", UNSIGNED_PAYLOAD)
    if CONTENT_SHA256 in signed_headers.split(";"):
        headers = _covered_headers_in(_query_of(request)) | request.headers
        payload_hash = headers.get(CONTENT_SHA256, "")
    return SignatureV4(access_key, scope, signed_headers, signature, timestamp, payload_hash)


def _presigned_v2(parameters: dict[str, str], now: float) -> SignatureV2:
    access_key, signature, expires = (parameters.get(name, "") for name in _V2_PARAMETERS)
    if not (access_key and signature and _is_number(expires)):
        raise S3Error("AccessDenied", "A presigned URL needs AWSAccessKeyId, Signature, and Expires in Unix time.")
    _require_unexpired(max(int(expires), 0), now)
    return SignatureV2(access_key, signature, expires)


def _split_credential(credential: str, timestamp: str, service: str, code: str) -> tuple[str, str]:
    """Return the access key and the scope. Any region will do."""
    access_key, *scope = credential.rsplit("/", 4)
    if scope[2:] != [service, "aws4_request"]:
        raise S3Error(code, f"The credential must be like <access key>/<date>/<region>/{service}/aws4_request.")
    if scope[0] != timestamp[:8]:
        raise S3Error(code, f"The date in the credential must be that of the request, {timestamp[:8]}.")
    return access_key, "/".join(scope)


def _query_of(request: Request) -> Query:
    return _parse_query(request.raw_query) if request.raw_query else ()


@lru_cache(maxsize=1)  # Authenticating a presigned URL needs its query three times in a row.
def _parse_query(raw_query: bytes) -> Query:
    return tuple(parse_qsl(raw_query.decode("latin-1"), keep_blank_values=True, encoding="latin-1"))


def _headers_in(query: Query) -> dict[str, str]:
    headers = {name.lower(): value for name, value in query if name not in _V4_PARAMETERS and _is_moved_header(name)}
    return _checked_headers(headers)


def _covered_headers_in(query: Query) -> dict[str, str]:
    """Return the conditions and the signed headers in a URL of version 4. Version 2 doesn't sign the whole query."""
    parameters = dict(query)
    if "X-Amz-Signature" not in parameters:
        return {}
    signed = parameters.get("X-Amz-SignedHeaders", "").split(";")
    headers: dict[str, str] = {}
    for spelling, value in query:
        name = spelling.lower()
        if (name in signed or name in CONDITION_HEADERS) and not _is_never_moved(name):
            headers[name] = f"{headers[name]},{value}" if name in headers else value
    return _checked_headers(headers)


def _checked_headers(headers: dict[str, str]) -> dict[str, str]:
    if not all(is_header_name(name) and not has_control_character(value) for name, value in headers.items()):
        raise S3Error("InvalidArgument", "A header in the query has a character that no header can have.")
    return headers


# Time


def _checked_time(request: Request, now: float) -> str:
    """Return when a request was signed, as a timestamp of version 4. Raises S3Error unless that is about now."""
    text = request.headers.get("x-amz-date", request.headers.get("date", ""))
    exact = _parse_timestamp(text)
    signed_at = _parse_http_date(text) if exact is None else exact
    if signed_at is None or signed_at < 0:
        raise S3Error("AccessDenied", "A signed request needs a valid x-amz-date or Date header.")
    if abs(signed_at - now) > _SKEW_SECONDS_MAX:
        raise S3Error(
            "RequestTimeTooSkewed",
            "The request's time is too far from the server's. Set the clocks of both.",
            RequestTime=text,
            ServerTime=_iso(now),
            MaxAllowedSkewMilliseconds=_SKEW_SECONDS_MAX * 1000,
        )
    return re.sub("[-:]", "", _iso(signed_at)) if exact is None else text


@lru_cache(maxsize=16)
def _parse_timestamp(text: str) -> float | None:
    try:
        return datetime.fromisoformat(text).timestamp() if _is_timestamp(text) else None
    except ValueError:
        return None


def _parse_http_date(text: str) -> float | None:
    with suppress(ValueError, OverflowError, IndexError):
        if parts := parsedate_tz(text):
            return float(mktime_tz(parts))
    return None


def _require_unexpired(expires_at: float, now: float) -> None:
    if now > expires_at:  # Programs look for Amazon's words.
        raise S3Error("AccessDenied", "Request has expired", Expires=_iso(max(expires_at, 0)), ServerTime=_iso(now))


def _iso(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


# Signing


def _is_signature_v4(signature: str, key: bytes, text: str) -> bool:
    return signature.isascii() and hmac.compare_digest(sign(key, text), signature)


def _is_signature_v2(signature: str, secret: bytes, text: str) -> bool:
    expected = b64encode(hmac.digest(secret, text.encode("latin-1"), "sha1"))
    return hmac.compare_digest(expected, signature.encode("latin-1"))


def _spellings(raw_path: bytes) -> tuple[str, ...]:
    """Return the path as it was sent, which some clients sign, and in the canonical form."""
    sent = raw_path.decode("latin-1")
    return (sent,) if _is_canonical_path(raw_path) else (sent, quote(unquote_to_bytes(raw_path)))


def _header_spellings(headers: Mapping[str, str], names: list[str]) -> tuple[str, ...]:
    """Return the signed headers as Unicode text, which some clients sign, and in the canonical form."""
    canonical = "".join([f"{name}:{_trimmed(headers.get(name, ''))}\n" for name in names])
    if canonical.isascii():
        return (canonical,)
    as_text = ""
    for name in names:
        # In other headers, such as the source of a copy, another kind of space would change the request's meaning.
        trim = _trimmed_text if name.startswith(_FREE_TEXT_HEADERS) else _trimmed
        as_text += f"{name}:{trim(headers.get(name, ''))}\n"
    return as_text, canonical


def _trimmed_text(value: str) -> str:
    """Return a value in UTF-8 with all of Unicode's spaces collapsed, as boto3 and the JavaScript SDK sign it."""
    with suppress(UnicodeError):  # Node.js may send in Latin-1 what it has signed in UTF-8.
        value = value.encode("latin-1").decode()
    return " ".join(value.split()).encode().decode("latin-1")


def _trimmed(value: str) -> str:
    return _SPACES.sub(" ", value).strip(" ") if " " in value or "\t" in value else value


def _mismatch(missing_headers: Sequence[str] = (), /, **fields: str) -> S3Error:
    why = (
        "The signature is wrong. Check the secret key, and the method of a presigned URL. "
        "If those are right, a proxy may have changed the host or its port, the path, or a signed header."
    )
    if missing_headers:
        why = (
            f"The request lacks headers that were signed: {', '.join(missing_headers)}. "
            "Send them with the signed values. If the client does, a proxy may have removed them."
        )
    return S3Error("SignatureDoesNotMatch", why, None, **fields)


def _bad_authorization(why: str) -> S3Error:
    return S3Error("InvalidArgument", why, ArgumentName="Authorization")
