"""The settings that a new bucket starts with."""

from __future__ import annotations

from typing import Final

from fileserver.config.cluster import STANDALONE_CLUSTER_NAME, ClusterConfig
from fileserver.gateway.s3 import cors_rules, xml
from fileserver.model.s3.buckets import NO_SETTINGS, BucketSettings

_EXPOSED_HEADERS: Final = (
    "Accept-Ranges",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Range",
    "Date",
    "ETag",
    "Location",
    "x-amz-delete-marker",
    "x-amz-request-id",
    "x-amz-version-id",
)
"""A page needs ETag to complete a multipart upload, and Location after a form. S3 allows no wildcard here."""
_EVERY_ORIGIN: Final = cors_rules.CorsRule(
    id=None, headers=("*",), methods=cors_rules.METHODS, origins=("*",), exposed=_EXPOSED_HEADERS, max_age_seconds=None
)
STANDALONE_DEFAULTS: Final = BucketSettings(
    {cors_rules.NAME: xml.document(cors_rules.ROOT, _EVERY_ORIGIN.element()).decode()}
)
"""Allowing every origin is safe because ``standalone`` has users, so requests still need a signature."""


def default_settings(config: ClusterConfig) -> BucketSettings:
    """Return the settings of a new bucket in this cluster."""
    return STANDALONE_DEFAULTS if config.cluster == STANDALONE_CLUSTER_NAME else NO_SETTINGS
