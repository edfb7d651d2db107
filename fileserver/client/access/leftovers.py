"""The policy and the lifecycle rules that outlast a bucket's files, and that a new bucket must not inherit."""

from __future__ import annotations

from fileserver.client.access.prefix_settings import read_settings
from fileserver.client.core.messages import expect
from fileserver.client.errors import DeniedError
from fileserver.client.history.past import AnySession
from fileserver.client.history.rules import list_rules
from fileserver.client.session import files_in
from fileserver.model.commands import Proposal, SetBucket, SetLifecycle
from fileserver.model.files import Name
from fileserver.model.names import path_of, text_of
from fileserver.model.queries import GetBucket, ListFiles, MayWrite
from fileserver.model.s3.buckets import NO_SETTINGS, POLICY, TLS_ONLY, BucketSettings


def describe_leftovers(*, has_policy: bool, has_lifecycle: bool) -> str:
    """Return a phrase such as "the bucket policy"; empty if there is neither."""
    phrases = {"the bucket policy": has_policy, "the lifecycle rules": has_lifecycle}
    return " and ".join(phrase for phrase, is_present in phrases.items() if is_present)


async def find_leftovers(session: AnySession, bucket: Name) -> str:
    """Describe what would still publish or expire a bucket's files after it is emptied. Raises ClientError."""
    rule_set = await list_rules(session, bucket)
    has_lifecycle = bool(rule_set.lifecycles.get(bucket))
    return describe_leftovers(has_policy=bool(rule_set.buckets.get(bucket)), has_lifecycle=has_lifecycle)


async def remove_leftovers(session: AnySession, bucket: Name) -> str:
    """Remove the policy and the lifecycle rules of a bucket that has no files, and describe what was removed.

    Raises DeniedError if there are any and the caller isn't an admin of the bucket, and other ClientErrors.
    """
    # The settings are read first, so the checksum protects those of a bucket that is being created meanwhile.
    visible = await read_settings(session, bucket)
    is_admin = visible.is_admin_of(bucket)
    old = expect(BucketSettings, await session.call(GetBucket(bucket))) if is_admin else NO_SETTINGS
    has_policy = POLICY in old.documents or bool(visible.public_in(bucket))
    has_lifecycle = bool(visible.lifecycles.get(bucket))
    leftovers = describe_leftovers(has_policy=has_policy, has_lifecycle=has_lifecycle)
    if not leftovers or not await _is_known_to_be_missing(session, bucket):
        return ""
    if not is_admin:
        shown = text_of(path_of(bucket))
        raise DeniedError(f"{shown} would inherit {leftovers} of an earlier bucket: let an admin create it")
    if has_policy:
        others = {name: text for name, text in old.documents.items() if name not in (POLICY, TLS_ONLY)}
        await session.call(Proposal((SetBucket(bucket, old.checksum, BucketSettings(others).encoded),)))
    if has_lifecycle:
        await session.call(Proposal((SetLifecycle(bucket, b""),)))
    return leftovers


async def _is_known_to_be_missing(session: AnySession, bucket: Name) -> bool:
    try:
        await session.call(MayWrite(bucket))
    except DeniedError:
        return False  # The user has only a part of the bucket, so the listing may hide other files.
    return not files_in(await session.call(ListFiles(bucket, limit=1)))
