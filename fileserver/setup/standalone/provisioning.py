"""Bring the users and buckets of ``standalone`` in line with its variables.

Only differences are written, so an ordinary restart changes nothing, and the next start completes an interrupted one.
No client is connected yet, so nobody sees the steps in between.
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Final

from fileserver.client.access.users import token_setting
from fileserver.config import ConfigError
from fileserver.model.access.token_hashes import credential_of, matches_hash
from fileserver.model.access.users import ADMIN, ANYONE, BY_SERVER, OPERATOR, Author, User
from fileserver.model.commands import Cas, Proposal, RemoveUser, SetBucket, SetKey, SetUser
from fileserver.model.errors import Explained
from fileserver.model.names import text_of
from fileserver.model.s3.buckets import bucket_of
from fileserver.server.directory import state_files
from fileserver.server.directory.state_check import ADMINS_NAME
from fileserver.server.member import Member
from fileserver.server.resources.own_batches import execute_batch
from fileserver.setup.standalone.buckets import with_download, without_default_cors, without_download
from fileserver.setup.standalone.environment import BUCKETS, SECRET, USER, Environment, check_new_secret
from fileserver.setup.standalone.secret_record import read_record, save_record
from fileserver.store.formats.batches import encode_batch
from raftnode.eventloop.threads import run_in_thread
from raftnode.storage.errors import FULL_ERRORS

CORS_NAMES: Final = ("standalone-cors", "standalone-cors.copy")
"""Empty files. If both are missing, the volume's buckets date from a release that had no default CORS rule.

There are two so that a lost file doesn't lock browsers out of every bucket.
"""

_log = logging.getLogger(__name__)


async def provision(environment: Environment, member: Member) -> None:
    """Update the admin, remove former ones, and set up the buckets. Raises ConfigError and OSError."""
    await member.wait_until_recent()
    store = member.backend.store
    await _update_admins(environment, member)
    if ANYONE in store.users.by_name:
        await _execute(member, USER, RemoveUser(ANYONE))

    cors_marks = [member.directory / name for name in CORS_NAMES]
    if not await run_in_thread(_any_exists, cors_marks):
        await _exempt_old_buckets(member)
    await run_in_thread(_keep_marks, cors_marks)

    # A bucket that is no longer listed may still have the policy of an earlier start.
    listed = {f"{bucket}/".encode() for bucket in environment.buckets}
    for marker in sorted({*listed, *store.buckets.by_prefix}):
        await _update_bucket(member, marker, environment)


async def _update_admins(environment: Environment, member: Member) -> None:
    store = member.backend.store
    directory = member.directory
    admin = environment.user.encode()
    if not any(_is_current_token(user, environment.secret) for user in store.users.by_name.values()):
        check_new_secret(environment.secret)
    admins = {admin, *await run_in_thread(_recorded_admins, directory)}
    record = await run_in_thread(read_record, directory)
    if record.is_revoked(environment.secret.encode(), admins, store):
        why = (
            f"a users command or the web page has revoked the secret in {SECRET}; set a new one to get this admin back"
        )
        _log.warning("the admin's secret isn't set again", extra={"user": environment.user, "why": why})
        return

    # A name is recorded before its user is created, and forgotten after its user is removed. So wherever a start is
    # killed, the next one knows every admin to remove, even if the variable has changed again.
    await run_in_thread(record_admins, directory, admins)
    if not matches_hash(record.current.encode(), environment.secret.encode()):
        record = record.before_change(admins, store)
        await run_in_thread(save_record, directory, record)
    await _update_admin(member, admin, environment.secret)
    for name in sorted(admins - {admin}):
        if name in store.users.by_name:
            await _execute(member, USER, RemoveUser(name))
    await run_in_thread(record_admins, directory, {admin})
    await run_in_thread(save_record, directory, record.after_change(store.users.by_name[admin], store))


async def _exempt_old_buckets(member: Member) -> None:
    """Keep an upgrade from opening existing buckets to other sites."""
    store = member.backend.store
    markers = {bucket_of(name) for name in store.table.names_with(b"")}
    for marker in sorted(markers - {b""}):
        old = store.buckets.settings_of(marker)
        new = without_default_cors(old)
        if new != old:
            await _execute(member, BUCKETS, SetBucket(marker, old.checksum, new.encoded))


def _any_exists(paths: list[Path]) -> bool:
    return any(path.exists() for path in paths)


def _keep_marks(paths: list[Path]) -> None:
    """Create the missing marks, and let the scrubber watch them all. On a full disk, one is enough."""
    for path in paths:
        if path.exists():
            state_files.remember(path)
            continue
        try:
            state_files.write_verbatim(path, "")
        except OSError as error:
            if error.errno not in FULL_ERRORS or not _any_exists(paths):
                raise


async def _update_bucket(member: Member, marker: bytes, environment: Environment) -> None:
    store = member.backend.store
    bucket = text_of(marker).removesuffix("/")
    is_new = bucket in environment.buckets and not store.count(marker)
    old = store.buckets.settings_of(marker)
    new = with_download(bucket, old) if bucket in environment.public_buckets else without_download(bucket, old)
    if new != old:
        await _execute(member, BUCKETS, SetBucket(marker, old.checksum, new.encoded))
    if is_new:
        await _execute(member, BUCKETS, Cas(marker, b"", 0))


async def _update_admin(member: Member, name: bytes, secret: str) -> None:
    user = member.backend.store.users.by_name.get(name)
    if user is None or not _is_current_token(user, secret) or (ADMIN, b"") not in user.permissions:
        settings = b"%b \n%b" % (ADMIN, token_setting(secret))
        await _execute(member, USER, SetUser(name, settings, exists=user is not None))
    if user is None or user.key != secret.encode():
        await _execute(member, USER, SetKey(name, secret.encode()))


def _is_current_token(user: User, token: str) -> bool:
    return bool(user.token) and credential_of(user, token.encode()) == user.credential


async def _execute(member: Member, variable: str, command: Cas | RemoveUser | SetBucket | SetKey | SetUser) -> None:
    backend = member.backend
    proposal = Proposal((command,), author=Author(OPERATOR, BY_SERVER))
    batch = encode_batch([proposal], backend.store.cluster_version, date_us=backend.date.read_us())
    (result,) = await execute_batch(member.node, member.runtime, batch)
    if isinstance(result, Explained):
        why = f"can't set up {command.name.decode()}: {result.message}; start with the previous value to fix that"
        raise ConfigError(variable, why)
    assert isinstance(result, int), result


def record_admins(directory: Path, names: set[bytes]) -> None:
    """Save the names in a server's directory, if they have changed."""
    if names != _recorded_admins(directory):
        state_files.write(directory / ADMINS_NAME, "".join(f"{name.decode()}\n" for name in sorted(names)))


def _recorded_admins(directory: Path) -> set[bytes]:
    names = state_files.read(directory / ADMINS_NAME) or b""
    return set(names.split())
