"""The least that a benchmark needs to use an S3 port."""

from __future__ import annotations

import time
from collections.abc import Iterable
from urllib.parse import parse_qsl

from fileserver.config import Address
from fileserver.model.s3.signing import ALGORITHM, UNSIGNED_PAYLOAD, canonical_query, sign, signing_key, string_to_sign


def presigned(
    method: str, target: str, address: Address, user: str, key: str, more: Iterable[tuple[str, str]] = ()
) -> str:
    """Return a path and its query with ``more`` parameters, and a signature that covers no header but ``Host``."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{now[:8]}/us-east-1/s3/aws4_request"
    path, _, own_query = target.partition("?")
    fields = {"Algorithm": ALGORITHM, "Credential": f"{user}/{scope}", "Date": now, "Expires": "600"}
    added = [(f"X-Amz-{name}", value) for name, value in {**fields, "SignedHeaders": "host"}.items()]
    query = canonical_query([*parse_qsl(own_query, keep_blank_values=True), *more, *added])
    request = f"{method}\n{path}\n{query}\nhost:{address}\n\nhost\n{UNSIGNED_PAYLOAD}"
    signature = sign(signing_key(key.encode(), scope), string_to_sign(f"{now}\n{scope}", request))
    return f"{path}?{query}&X-Amz-Signature={signature}"
