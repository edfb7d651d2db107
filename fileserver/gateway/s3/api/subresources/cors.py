"""GetBucketCors, PutBucketCors and DeleteBucketCors."""

from __future__ import annotations

from functools import partial

from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3.api.call import S3Call
from fileserver.gateway.s3.api.subresources.bucket_settings import (
    change_settings,
    delete_document,
    read_document,
    with_document,
)
from fileserver.gateway.s3.cors_rules import NAME, ROOT, document_for


async def get_cors(call: S3Call) -> Response:
    """Answer GetBucketCors."""
    document = await read_document(call, NAME, "NoSuchCORSConfiguration")
    return Response(200, {"Content-Type": "application/xml"}, document.encode())


async def put_cors(call: S3Call) -> Response:
    """Answer PutBucketCors."""
    document = document_for(await call.document(ROOT))
    await change_settings(call, partial(with_document, NAME, document))
    return Response(200)


async def delete_cors(call: S3Call) -> Response:
    """Answer DeleteBucketCors."""
    return await delete_document(call, NAME)
