"""Derive the settings of a bucket from its entry in ``QUINTET_BUCKETS``."""

from __future__ import annotations

import json

import attrs

from fileserver.config import ConfigError
from fileserver.gateway.s3.api.subresources.bucket_settings import with_document
from fileserver.gateway.s3.api.subresources.public_access import BLOCK_ACLS, IGNORE_ACLS, flags_in
from fileserver.gateway.s3.bucket_defaults import WITHOUT_CORS
from fileserver.gateway.s3.policies import grants_of
from fileserver.model.s3.buckets import POLICY, TLS_ONLY, BucketSettings
from fileserver.setup.standalone.environment import BUCKETS, DOWNLOAD


def without_default_cors(settings: BucketSettings) -> BucketSettings:
    """Return settings under which only the bucket's own CORS rules apply."""
    return attrs.evolve(settings, documents={**WITHOUT_CORS.documents, **settings.documents})


def with_download(bucket: str, settings: BucketSettings) -> BucketSettings:
    """Return settings that let everybody read a bucket. Raises ConfigError if an admin has blocked public access."""
    blocking_flags = set(flags_in(settings)) - {BLOCK_ACLS, IGNORE_ACLS}
    if blocking_flags:
        raise ConfigError(
            BUCKETS,
            f"{bucket} can't be public because it has {min(blocking_flags)}: remove {DOWNLOAD}, at least until you "
            "have deleted the bucket's public access block",
        )
    policy = _download_policy(bucket)
    grants = grants_of(policy, bucket)
    settings = with_document(POLICY, policy, settings)
    settings = with_document(TLS_ONLY, None, settings)
    return attrs.evolve(settings, public=grants.permissions, public_files=grants.files)


def without_download(bucket: str, settings: BucketSettings) -> BucketSettings:
    """Undo `with_download`, but keep a policy that a client has set."""
    if settings.documents.get(POLICY) != _download_policy(bucket):
        return settings
    return attrs.evolve(with_document(POLICY, None, settings), public=())


def _download_policy(bucket: str) -> str:
    """Return the equivalent of ``mc anonymous set download``. Later starts recognize it by its exact text."""
    arn = f"arn:aws:s3:::{bucket}"
    allow_everybody = {"Effect": "Allow", "Principal": {"AWS": ["*"]}}
    statements = [
        {**allow_everybody, "Action": ["s3:GetBucketLocation", "s3:ListBucket"], "Resource": [arn]},
        {**allow_everybody, "Action": ["s3:GetObject"], "Resource": [f"{arn}/*"]},
    ]
    return json.dumps({"Version": "2012-10-17", "Id": BUCKETS, "Statement": statements})
