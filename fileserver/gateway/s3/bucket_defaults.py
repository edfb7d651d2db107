"""The CORS rule that the buckets of ``standalone`` start with.

It isn't stored, because only admins can store settings, while any writer can create a bucket, in any protocol. A bucket
opts out with an empty CORS document.
"""

from __future__ import annotations

from typing import Final

from fileserver.config.cluster import STANDALONE_CLUSTER_NAME, ClusterConfig
from fileserver.gateway.s3 import cors_rules, xml
from fileserver.model.attributes.checksums import ALGORITHMS
from fileserver.model.s3.buckets import BucketSettings

_EXPOSED_HEADERS: Final = (
    "Accept-Ranges",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Range",
    "Date",
    "ETag",
    "Location",
    *(f"x-amz-checksum-{algorithm}" for algorithm in sorted(ALGORITHMS)),
    "x-amz-delete-marker",
    "x-amz-request-id",
    "x-amz-version-id",
)
"""A page needs ETags and checksums to complete a multipart upload, and Location after a form. S3 has no wildcard."""
_EVERY_ORIGIN: Final = cors_rules.CorsRule(
    id=None, headers=("*",), methods=cors_rules.METHODS, origins=("*",), exposed=_EXPOSED_HEADERS, max_age_seconds=None
)
_STANDALONE_CORS: Final = xml.document(cors_rules.ROOT, _EVERY_ORIGIN.element()).decode()
"""Requests still need a signature or a public object, unless an admin has added ``anyone`` since the start."""
WITHOUT_CORS: Final = BucketSettings({cors_rules.NAME: ""})


def default_cors(config: ClusterConfig) -> str:
    """Return the CORS document of a new bucket; empty if it has no rules."""
    return _STANDALONE_CORS if config.cluster == STANDALONE_CLUSTER_NAME else ""


def cors_document(settings: BucketSettings, config: ClusterConfig) -> str:
    """Return the CORS document that applies to a bucket; empty if it has no rules."""
    return settings.documents.get(cors_rules.NAME, default_cors(config))
