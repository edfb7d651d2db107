"""GetBucketCors, PutBucketCors and DeleteBucketCors."""

from __future__ import annotations

from functools import partial

from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3.api.call import S3Call
from fileserver.gateway.s3.api.subresources import bucket_settings
from fileserver.gateway.s3.bucket_defaults import default_cors
from fileserver.gateway.s3.cors_rules import NAME, ROOT, check_new_origins, document_for
from fileserver.model.s3.buckets import BucketSettings


async def get_cors(call: S3Call) -> Response:
    """Answer GetBucketCors."""
    document = await bucket_settings.read_document(call, NAME, "NoSuchCORSConfiguration", default_cors(call.config))
    return Response(200, {"Content-Type": "application/xml"}, document.encode())


async def put_cors(call: S3Call) -> Response:
    """Answer PutBucketCors."""
    document = document_for(await call.document(ROOT))

    def with_rules(settings: BucketSettings) -> BucketSettings:
        check_new_origins(document, stored=settings.documents.get(NAME, ""))
        return bucket_settings.with_document(NAME, document, settings)

    await bucket_settings.change_settings(call, with_rules)
    return Response(200)


async def delete_cors(call: S3Call) -> Response:
    """Answer DeleteBucketCors."""
    if not default_cors(call.config):
        return await bucket_settings.delete_document(call, NAME)
    await bucket_settings.change_settings(call, partial(bucket_settings.with_document, NAME, ""))
    return Response(204)
