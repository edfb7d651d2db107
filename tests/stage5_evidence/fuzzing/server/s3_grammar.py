"""The requests of the S3 port. `s3_signing` replaces placeholders such as ``<length>``, and `subject` ``<upload>``."""

from __future__ import annotations

from base64 import b64encode
from hashlib import md5
from typing import Final

from tests.stage5_evidence.fuzzing.server import templates
from tests.stage5_evidence.fuzzing.server.http_grammar import FIELDS, HTTP_DATES, TEXTS, in_url
from tests.stage5_evidence.fuzzing.server.templates import NUMBERS, WORDS, Field, Flood, Grammar, Template, around

_ALGORITHMS: Final = (b"crc32", b"crc32c", b"crc64nvme", b"sha1", b"sha256")
_ETAG: Final = b'"%b"' % md5(b"hello").hexdigest().encode()
_DIGESTS: Final = (
    b"",
    b"=",
    b"\xff",
    b"AAAAAA==-2",
    b"A" * 30_000,
    *(b64encode(bytes(n)) for n in (3, 4, 8, 16, 20, 32)),
)
_IN_XML: Final = (
    *WORDS,
    b"&",
    b"&#0;",
    b"&#xD800;",
    b"&#99999999999;",
    b"&x;",
    b"<a/>",
    b"<![CDATA[1]]>",
    b"<a>" * 9000,
)
_DOCUMENTS: Final = (
    *(b"", b"x", b"\xff", b"<a/>", b"<Delete/>", b"<CompleteMultipartUpload/>", b"<a>" * 100_000, b" " * (5 << 20)),
    *(b'<?xml version="1.0" encoding="%b"?><Delete/>' % name for name in (b"utf-16", b"big5", b"hex", b"x", b"")),
    b'<!DOCTYPE a [<!ENTITY b "bb"><!ENTITY c "&b;&b;&b;">]><Delete>&c;</Delete>',
    b"<Delete %b/>" % b"".join(b'a%d="" ' % number for number in range(50_000)),
    b"<Delete>%b</Delete>" % (b"<a/>" * 250_000),
    *(b"<Delete>%b</Delete>" % (b"<Object><Key>1</Key></Object>" * count) for count in (1000, 1001)),
    *(b"<Delete><Object/></Delete>", b"<CompleteMultipartUpload><Part/></CompleteMultipartUpload>"),
    b"<CompleteMultipartUpload>%b</CompleteMultipartUpload>"
    % b"".join(b"<Part><PartNumber>%d</PartNumber><ETag>x</ETag></Part>" % (at + 1) for at in range(10_001)),
)
_TIMESTAMPS: Final = (b"", b"x", b"\xb2", b"00000000T000000Z", b"00010101T000000Z", b"99991231T235959Z", *HTTP_DATES)
_CREDENTIALS: Final = (
    *(word + b"/<scope>" for word in WORDS),
    b"",
    b"root",
    b"root////",
    b"root/1/\xff/s3/aws4_request",
)
_KEY: Final = Field((b"1", b"2", b"large", b"parts", b"b/c", b"b/"), WORDS)
_FIELDS: Final = {
    **FIELDS,
    "bucket": in_url(Field((b"a", b"a", b"public", b"new-bucket"), (*WORDS, b"a" * 63, b"a" * 64, b"1.2.3.4"))),
    "key": in_url(_KEY),
    "word": in_url(Field((b"", b"/", b"1"), WORDS)),
    "text": Field((b"text",), TEXTS),
    "tags": Field((b"*", _ETAG), FIELDS["tags"].extreme),
    "subresource": Field(
        (
            *b"location versioning tagging acl uploads versions attributes delete policy cors lifecycle".split(),
            *b"logging metrics metrics&id=a retention annotation annotation&annotationName=a".split(),
            *(
                b"policyStatus",
                b"publicAccessBlock",
                b"ownershipControls",
                b"encryption",
                b"object-lock",
                b"legal-hold",
            ),
        ),
        (b"select", b"uploadId", b"partNumber", b"versionId", b"id", b"acl&acl", b"=", b"%ff", b"&" * 9000),
    ),
    "acl": Field((b"private", b"bucket-owner-full-control"), (b"public-read", *TEXTS)),
    "in_json": Field((b"", b"1", b"b/"), (*WORDS, b"%2", b"${", b"?", b"\\ud800", b'", "', b"[" * 9000)),
    "action": Field((b'"s3:GetObject"', b'["s3:GetObject", "s3:ListBucket"]'), (b'"*"', b"[]", b"1", b"[" * 9000)),
    "boolean": Field((b"true", b"false"), _IN_XML),
    "lock_mode": Field((b"GOVERNANCE", b"COMPLIANCE"), _IN_XML),
    "lock_date": Field(
        (b"2140-01-01T00:00:00Z", b"2141-01-01T00:00:00.123456789+02:00"),
        (b"9999-12-31T23:59:59.9999-23:59", b"9999-12-31T23:59:59Z", b"0001-01-01T00:00+23:59", *_TIMESTAMPS),
    ),
    "hold": Field((b"ON", b"OFF"), _IN_XML),
    "ownership": Field((b"BucketOwnerEnforced", b"ObjectWriter"), _IN_XML),
    "tagging": Field((b"a=1&b",), (b"=", b"a&a", b"%", b"%ff", b"&" * 9000, b"a=" + b"%E6%97%A5" * 256, *TEXTS)),
    "digest_in_url": in_url(Field((b"AAAAAA==", b"NhCmhg=="), _DIGESTS)),
    "any_method": Field((b"GET", b"HEAD", b"PUT", b"POST", b"DELETE"), FIELDS["method"].extreme),
    "token": in_url(Field((b"",), (*_DIGESTS, *(b64encode(word) for word in WORDS)))),
    "upload": Field((b"<upload>",), (*in_url(_KEY).extreme, b"<upload>0", b"0" * 32)),
    "part": Field((b"1", b"1", b"2"), (*in_url(templates.NUMBER).extreme, *around(10_000))),
    "algorithm": Field(_ALGORITHMS, (b"", b"md5", b"CRC32", b"crc32,sha1", b"x" * 5000)),
    "checksum_type": Field((b"COMPOSITE", b"FULL_OBJECT"), (b"", b"x", b"\xff")),
    "digest": Field((b"NhCmhg==",), _DIGESTS),
    "payload_hash": Field(
        (b"UNSIGNED-PAYLOAD", b"<sha256>"),
        (b"", b"\xff" * 64, b"0" * 64, b"STREAMING-", b"STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"),
    ),
    "cipher": Field((b"AES256",), (b"aws:kms", b"", b"\xff", b"<a/>", b"x" * 5000)),
    "directive": Field((b"COPY", b"REPLACE"), (b"", b"x", b"\xff")),
    "source": Field(
        (b"a/1", b"/a/large", b"a/parts"), (*in_url(templates.NAME).extreme, b"a", b"a/", b"a/1?versionId=", b"a/1?")
    ),
    "metadata": Field((b"name",), (b"", b"a b", b"\xff", b"x" * 2048, b"x" * 9000, b"mtime", b"mode", b"content-type")),
    "in_xml": Field((b"1", b"2"), (*_IN_XML, *NUMBERS)),
    "etag_in_xml": Field((_ETAG,), _IN_XML),
    "document": Field((b"<CreateBucketConfiguration/>",), _DOCUMENTS),
    "chunk_size": Field((b"5",), FIELDS["chunk_size"].extreme),
    "chunked_size": Field((b"5",), templates.CONTENT_SIZE.extreme),
    "signature": Field((b"<signature>",), (b"", b"\xff", b"0" * 64, b"0" * 30_000)),
    "timestamp": Field((b"<now>",), _TIMESTAMPS),
    "timestamp_in_url": Field((b"<now>",), in_url(Field((), _TIMESTAMPS)).extreme),
    "credential": Field((b"root/<scope>",), _CREDENTIALS),
    "credential_in_url": Field((b"root/<scope>",), [word + b"/<scope>" for word in in_url(_KEY).extreme]),
    "form_field": Field(
        (b"x-amz-meta-a", b"Content-Type", b"success_action_redirect", b"success_action_status", b"acl", b"tagging"),
        (*WORDS, *b"file key bucket policy signature x-amz-signature Content-MD5 If-Match x-amz-copy-source".split()),
    ),
    "form_value": Field(
        (b"201", b"private", b"http://a/?b#c", b"${filename}", b"<Tagging><TagSet/></Tagging>"),
        (
            *WORDS,
            b"http://[",
            b"http://a:b/\r\nc: d",
            b"${filename}" * 1500,
            b"<Tagging><TagSet><Tag/></TagSet></Tagging>",
        ),
    ),
    "form_key": _KEY,
    "boundary": Field((b"b", b'"b"'), TEXTS),
    "condition": Field((b'{"bucket": "a"}',), (b"{}", b"[]", b"[" * 9000, b'"', b'{"\\ud800": "\\ud800"}', *WORDS)),
    "expiration": Field((b"2999-01-01T00:00:00Z",), (b"0001-01-01T00:00:00+23:59", *_TIMESTAMPS)),
    "sts_action": Field((b"AssumeRole", b"GetFederationToken", b"GetSessionToken"), in_url(_KEY).extreme),
    "duration": Field((b"900",), (*in_url(templates.NUMBER).extreme, *around(604_800))),
    "sts_parameter": Field(
        (b"RoleArn", b"RoleSessionName", b"Name", b"ExternalId", b"Tags.member.1.Key"),
        (b"Policy", b"policy", b"PolicyArns.member.1.arn", b"SerialNumber", b"Action", b"", b"%ff", b"&" * 70_000),
    ),
    "session_token": Field((b"other",), (*(b"quintet1." + b64encode(word + b" 9 0") for word in WORDS), *TEXTS)),
    "expires": Field((b"<soon>",), in_url(templates.NUMBER).extreme),
}


def _request(line: str, *headers: str, body: str = "") -> str:
    """Return a template with the headers that every signed request has, unless they are given."""
    usual = ["Content-Length: <length>", "x-amz-date: <now>", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    given = {header.partition(":")[0].replace("Transfer-Encoding", "Content-Length") for header in headers}
    lines = [f"{line} HTTP/1.1", *headers, *(header for header in usual if header.partition(":")[0] not in given)]
    return "\r\n".join([*lines, "Host: localhost", "Connection: close", "", body])


def _sts(body: str, *headers: str) -> str:
    form = "Content-Type: application/x-www-form-urlencoded"
    return _request("POST /", form, "x-amz-content-sha256: <sha256>", *headers, body=body)


def _presigned(line: str, name: str, value: str) -> str:
    """Return a template whose signed header is only in the URL."""
    return (
        f"{line}?{name}={value}&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=root/<scope>&X-Amz-Date=<now>"
        f"&X-Amz-Expires=600&X-Amz-SignedHeaders=host;{name}&X-Amz-Signature=<signature of the URL> HTTP/1.0\r\n"
        "host: localhost\r\nContent-Length: 0\r\n\r\n"
    )


def _chunked(kind: str, size: str, *headers: str, body: str) -> str:
    headers = (f"x-amz-content-sha256: STREAMING-{kind}", f"x-amz-decoded-content-length: {size}", *headers)
    return _request("PUT /a/2", "Content-Encoding: aws-chunked", *headers, body=body)


def _form(*fields: tuple[str, str], boundary: str = "b", headers: tuple[str, ...] = (), end: str = "--b--") -> str:
    parts = (f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields)
    content_type = f"Content-Type: multipart/form-data; boundary={boundary}"
    return _request("POST /a", content_type, *headers, body="".join(parts) + end)


def _signed_by_root(conditions: str, expiration: str = "2999-01-01T00:00:00Z") -> tuple[tuple[str, str], ...]:
    """Return the fields of a form that may have any key."""
    policy = f'{{"expiration": "{expiration}", "conditions": [["starts-with", "$key", ""], {conditions}]}}'
    return (
        ("AWSAccessKeyId", "root"),
        ("policy", f"<policy>{policy}</policy>"),
        ("signature", "<signature of the policy>"),
    )


_MOVED_HEADERS: Final = ("x-amz-meta-a", "x-amz-tagging", "if-match", "if-unmodified-since", "content-md5", "range")
_SESSION_POLICY: Final = (
    '{"Statement": {"Effect": "Allow", "Action": {action}, "Resource": "arn:aws:s3:::a{in_json}*"}}'
)
_TEMPORARY: Final = (
    'x-amz-security-token: <token for {"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*/1"}}>'
)
_TAG: Final = "<Tag><Key>{in_xml}</Key><Value>{in_xml}</Value></Tag>"
_IN_UPLOAD: Final = "/a/parts?uploadId=<upload>"
_COMPLETION: Final = (
    "<CompleteMultipartUpload><Part><PartNumber>{}</PartNumber><ETag>{}</ETag>{}</Part></CompleteMultipartUpload>"
)
_ONE_PART: Final = _COMPLETION.format(1, _ETAG.decode(), "")
BEGIN_UPLOAD: Final = _request("POST /a/parts?uploads").encode()
PUT_PART: Final = _request(f"PUT {_IN_UPLOAD}&partNumber=1", body="hello").encode()
"""The two requests that make the upload which others refer to."""
_REQUESTS: Final = (
    # Buckets and listings
    _request("{any_method} {path}"),
    _request("{any_method} /{bucket}"),
    _request("{any_method} /a?{subresource}"),
    _request("PUT /{bucket}", "x-amz-acl: {acl}", body="{document}"),
    _request("PUT /a?{subresource}", body="{document}"),
    _request("PUT /a/1?tagging", body="<Tagging><TagSet>{in_xml}</TagSet></Tagging>"),
    _request("GET /?bucket-region={word}"),
    _request("GET /?prefix={word}&max-buckets={number}&continuation-token={token}"),
    _request("GET /a?prefix={word}&delimiter={word}&marker={word}&max-keys={number}"),
    _request("GET /a?list-type=2&encoding-type=url&prefix={word}&delimiter={word}&start-after={word}"),
    _request("GET /a?list-type=2&continuation-token={token}&fetch-owner=true"),
    _request("GET /a?versions&key-marker={word}&version-id-marker={word}"),
    # STS, and MinIO's extensions
    _request("GET /?Action={sts_action}&DurationSeconds={duration}", "x-amz-content-sha256: <sha256>"),
    _sts("Action=GetCallerIdentity&{text}"),
    _sts("Action={sts_action}&{sts_parameter}={word}"),
    _sts(f"Action=AssumeRole&Policy={_SESSION_POLICY}"),
    _sts("Action={sts_action}", _TEMPORARY),
    _request("GET /a/1", f"x-amz-security-token: <token for {_SESSION_POLICY}>"),
    _request("GET /a/1", "x-amz-security-token: {session_token}"),
    _request("{any_method} /a/{key}?{subresource}", _TEMPORARY),
    _request("PUT /a/1", "x-amz-copy-source: {source}", _TEMPORARY),
    _request("GET /a?list-type=2&metadata=true&prefix={word}"),
    _request("GET /a/1", "x-minio-{metadata}: {text}"),
    # Policies and tags
    _request(
        "PUT /a?policy",
        body='{"Statement": {"Effect": "Allow", "Principal": "*", "Action": {action}, '
        '"Resource": ["arn:aws:s3:::a", "arn:aws:s3:::a/{in_json}*"]}}',
    ),
    _request(
        "PUT /a?publicAccessBlock",
        body="<PublicAccessBlockConfiguration><BlockPublicAcls>{boolean}</BlockPublicAcls>"
        "<RestrictPublicBuckets>{boolean}</RestrictPublicBuckets></PublicAccessBlockConfiguration>",
    ),
    _request(
        "PUT /a?ownershipControls",
        body="<OwnershipControls><Rule><ObjectOwnership>{ownership}</ObjectOwnership></Rule></OwnershipControls>",
    ),
    *(_request(f"PUT {path}?tagging", body=f"<Tagging><TagSet>{_TAG}</TagSet></Tagging>") for path in ("/a", "/a/1")),
    _request("PUT /{bucket}", body=f"<CreateBucketConfiguration><Tags>{_TAG}</Tags></CreateBucketConfiguration>"),
    _request("{any_method} /a/{key}?tagging&versionId={word}"),
    _request("PUT /a/1", "x-amz-tagging: {tagging}", "x-amz-acl: {acl}"),
    _request("PUT /a/2", "x-amz-copy-source: a/1", "x-amz-tagging-directive: {directive}", "x-amz-tagging: {tagging}"),
    _request(
        "PUT /a/1?acl",
        body="<AccessControlPolicy><Grant><Grantee><URI>{in_xml}</URI></Grantee></Grant></AccessControlPolicy>",
    ),
    # Object Lock
    _request("PUT /locked", "x-amz-bucket-object-lock-enabled: {boolean}"),
    _request(
        "PUT /locked?object-lock",
        body="<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
        "<Mode>{lock_mode}</Mode><Years>{number}</Years></DefaultRetention></Rule></ObjectLockConfiguration>",
    ),
    *(
        _request(
            start,
            "x-amz-object-lock-mode: {lock_mode}",
            "x-amz-object-lock-retain-until-date: {lock_date}",
            "x-amz-object-lock-legal-hold: {hold}",
        )
        for start in ("PUT /locked/1", "POST /locked/1?uploads")
    ),
    _request(
        "PUT /locked/1?retention",
        "x-amz-bypass-governance-retention: {boolean}",
        body="<Retention><Mode>{lock_mode}</Mode><RetainUntilDate>{lock_date}</RetainUntilDate></Retention>",
    ),
    _request("PUT /locked/1?legal-hold", body="<LegalHold><Status>{hold}</Status></LegalHold>"),
    _request("{any_method} /locked/1?{subresource}"),
    # Objects
    _request("{any_method} /a/{key}"),
    _request("{any_method} /a/1?{subresource}"),
    _request("GET /a/large", "Range: bytes={raw_number}-{raw_number}"),
    _request("GET /a/1", "Range: {range}", "If-Range: {tags}", "x-amz-checksum-mode: ENABLED"),
    _request("GET /a/{key}?partNumber={part}"),
    _request("GET /?file={word}&versionId={word}", "Range: {range}"),
    _request("GET /?file={key}", "If-None-Match: {tags}"),
    _request("GET /a/1", "If-Match: {tags}", "If-Modified-Since: {date}", "If-Unmodified-Since: {date}"),
    _request("GET /a/1?response-content-type={word}&response-expires={word}", "If-None-Match: {tags}"),
    _request("GET /a/parts?attributes", "x-amz-object-attributes: ETag,ObjectParts", "x-amz-max-parts: {raw_number}"),
    _request("GET /a/1?attributes", "x-amz-object-attributes: {text}"),
    _request("PUT /a/{key}", "Content-Length: {size}", "Expect: 100-continue", body="{content}"),
    _request("PUT /a/1", "If-Match: {tags}", "x-amz-content-sha256: {payload_hash}", body="hello"),
    _request("PUT /a/2", "If-None-Match: *", "Content-Type: {text}", "x-amz-meta-{metadata}: {text}"),
    _request("PUT /a/1", "Content-MD5: {digest}", body="hello"),
    _request("PUT /a/1", "x-amz-checksum-{algorithm}: {digest}", body="hello"),
    _request("PUT /a/1?x-amz-checksum-crc32={digest_in_url}&x-amz-sdk-checksum-algorithm=CRC32", body="hello"),
    _request("PUT /a/1?Content-Type={word}&Cache-Control={word}", "x-amz-checksum-algorithm: {algorithm}"),
    _request("PUT /a/1", "Transfer-Encoding: chunked", body="{chunk_size}\r\nhello\r\n0\r\nA: {text}\r\n\r\n"),
    _chunked(
        "AWS4-HMAC-SHA256-PAYLOAD",
        "{chunked_size}",
        body="{chunk_size};chunk-signature={signature}\r\nhello\r\n0;chunk-signature={signature}\r\n\r\n",
    ),
    _chunked(
        "UNSIGNED-PAYLOAD-TRAILER",
        "5",
        "x-amz-trailer: x-amz-checksum-crc32",
        body="{chunk_size}\r\nhello\r\n0\r\nx-amz-checksum-crc32:{digest}\r\n\r\n",
    ),
    _chunked("UNSIGNED-PAYLOAD-TRAILER", "0", "x-amz-trailer: {text}", body="0\r\n{text}\r\n\r\n"),
    _request("PUT /a/{key}", "x-amz-copy-source: {source}", "x-amz-server-side-encryption: {cipher}"),
    _request(
        "PUT /a?encryption",
        body="<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>{cipher}"
        "</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>",
    ),
    _request("PUT /a/{key}", "x-amz-copy-source: {source}", "x-amz-metadata-directive: {directive}"),
    _request("PUT /a/2", "x-amz-copy-source: a/1", "x-amz-copy-source-if-match: {tags}", "If-Match: {tags}"),
    _request("PUT /a/2", "x-amz-copy-source: a/1", "x-amz-copy-source-if-modified-since: {date}"),
    _request("PUT /a/2", "x-amz-copy-source: a/large", "x-amz-checksum-algorithm: {algorithm}"),
    _request("DELETE /a/{key}", "If-Match: {tags}"),
    _request("DELETE /a/1", "x-amz-if-match-size: {raw_number}", "x-amz-if-match-last-modified-time: {date}"),
    _request("POST /a?delete", "Content-MD5: <md5>", body="{document}"),
    _request(
        "POST /a?delete",
        "Content-MD5: <md5>",
        body="<Delete><Object><Key>{in_xml}</Key></Object><Object><Key>2</Key><ETag>{etag_in_xml}</ETag></Object></Delete>",
    ),
    # Multipart uploads
    _request("POST /a/{key}?uploads", "x-amz-checksum-algorithm: {algorithm}", "x-amz-checksum-type: {checksum_type}"),
    _request("GET /a?uploads&prefix={word}&delimiter={word}&key-marker={word}&upload-id-marker={upload}"),
    _request("GET /a?uploads&max-uploads={number}"),
    _request("{any_method} /a/parts?uploadId={upload}"),
    _request(f"GET {_IN_UPLOAD}&max-parts={{number}}&part-number-marker={{number}}"),
    _request(f"PUT {_IN_UPLOAD}&partNumber={{part}}", "Content-Length: {size}", body="{content}"),
    _request(
        f"PUT {_IN_UPLOAD}&partNumber=2",
        "x-amz-copy-source: {source}",
        "x-amz-copy-source-range: bytes={raw_number}-{raw_number}",
    ),
    _request(f"POST {_IN_UPLOAD}", body="{document}"),
    _request(f"POST {_IN_UPLOAD}", body=_COMPLETION.format("{in_xml}", "{etag_in_xml}", "")),
    _request(f"POST {_IN_UPLOAD}", "x-amz-mp-object-size: {raw_number}", "If-Match: {tags}", body=_ONE_PART),
    _request(f"POST {_IN_UPLOAD}", "x-amz-checksum-{algorithm}: {digest}", body=_ONE_PART),
    # Forms
    _form(("key", "1"), ("{form_field}", "{form_value}"), ('file"; filename="{word}', "hello"), boundary="{boundary}"),
    _form(
        ("key", "{form_key}"),
        *_signed_by_root('{condition}, ["content-length-range", 0, {raw_number}]', "{expiration}"),
        ("file", "{content}"),
    ),
    *(
        _form(
            ("key", "1"),
            *_signed_by_root(f'{{"bucket": "a"}}, ["starts-with", "${name}", ""]'),
            (name, "{form_value}"),
            ("file", "hello"),
        )
        for name in ("success_action_redirect", "tagging", "Content-Type")
    ),
    # Who sends it
    _request("GET /a/1", "Authorization: {authorization}"),
    _request("GET /a/1", "Authorization: AWS {text}:{signature}", "x-amz-date: {timestamp}"),
    _request(
        "GET /a/1",
        "Authorization: AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={text}, Signature={signature}",
        "x-amz-date: {timestamp}",
    ),
    (
        "GET /a/1?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential_in_url}&X-Amz-Date={timestamp_in_url}"
        "&X-Amz-Expires={number}&X-Amz-SignedHeaders=host&X-Amz-Signature=0 HTTP/1.0\r\nhost: localhost\r\n\r\n"
    ),
    (
        "PUT /a/1?AWSAccessKeyId={name}&Expires={expires}&Signature=0&x-amz-meta-a={word} HTTP/1.0\r\n"
        "host: localhost\r\nContent-Length: 0\r\n\r\n"
    ),
    *(_presigned("{any_method} /a/1", name, "{word}") for name in _MOVED_HEADERS),
    _request("{any_method} /a/1?response-content-type={word}&If-None-Match={word}"),
    _request("{any_method} /a/1", "Origin: {origin}", "Sec-Fetch-Site: cross-site"),
    _request("PUT /a/2", "Origin: {origin}", "x-amz-copy-source: {source}"),
    _request("GET /{bucket}/{key}", "Referer: {origin}", "Accept: {text}"),
    _request(
        "OPTIONS /{bucket}/{key}",
        "Origin: {origin}",
        "Access-Control-Request-Method: {any_method}",
        "Access-Control-Request-Headers: {text}",
    ),
    _request(
        "PUT /a?cors",
        body="<CORSConfiguration><CORSRule><AllowedMethod>{any_method}</AllowedMethod><AllowedOrigin>*</AllowedOrigin>"
        "<AllowedHeader>*</AllowedHeader><ExposeHeader>{in_xml}</ExposeHeader><MaxAgeSeconds>{in_xml}</MaxAgeSeconds>"
        "</CORSRule></CORSConfiguration>",
    ),
    _request("GET /a/1", "Origin: {origin}", "Access-Control-Request-Headers: {text}"),
    "{any_method} /minio/health/cluster?maintenance={word} HTTP/1.0\r\nhost: localhost\r\n\r\n",
    "{method} /a/1 {http}\r\nHost: {host}\r\nConnection: close\r\n\r\n",
)
_CHUNK: Final = b"10000\r\n%b\r\n" % bytes(0x10000)
_ENDLESS: Final = "Content-Length: 2000000000"
GRAMMAR: Final = Grammar(
    "s3",
    [Template(text, _FIELDS) for text in _REQUESTS],
    (
        Flood(b"GET /", b"x"),
        Flood(b"GET / HTTP/1.1\r\n", b"Header: value\r\n"),
        Flood(b"GET / HTTP/1.1\r\nHeader: ", b"x"),
        Flood(_request("PUT /a/1", "Transfer-Encoding: chunked").encode(), _CHUNK),
        Flood(_request("PUT /a/1", "Transfer-Encoding: chunked", body="0\r\nTrailer: ").encode(), b"x"),
        Flood(_chunked("UNSIGNED-PAYLOAD-TRAILER", "5", _ENDLESS, body="").encode(), _CHUNK),
        Flood(_chunked("UNSIGNED-PAYLOAD-TRAILER", "0", _ENDLESS, body="0\r\n").encode(), b"a:b\r\n"),
        Flood(_request("POST /a?delete", "Content-MD5: <md5>", "Transfer-Encoding: chunked").encode(), _CHUNK),
        Flood(_form(("key", "1"), headers=(_ENDLESS,), end="").encode(), b"x"),
        Flood(_form(("key", "1"), ("file", ""), headers=(_ENDLESS,), end="").encode(), b"x"),
        Flood(_request("GET /a/1", _ENDLESS).encode(), b"x"),
        Flood(b"", b"GET /a/large HTTP/1.1\r\nHost: localhost\r\n\r\n", 100_000),
    ),
)
