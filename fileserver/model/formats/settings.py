"""The users, quotas and rules of a backup as text, which is also what the command `EndImport` carries.

The first line is ``records <rows>``. Each other line is a word and a record as JSON
(:mod:`fileserver.model.formats.record_kinds`)::

    records 0
    user {"name":"anna","credential":1,"token":"...","permissions":[["admin",""]],"token_set_us":1798465345000000}
    quota {"prefix":"photos/","bytes_max":1000000,"files_max":0}

Text without that first line has the format of :mod:`fileserver.model.formats.released.settings_text`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain
from typing import Final

from fileserver.model.access.admissions import RESTRICTION, Admissions
from fileserver.model.access.domain import DOMAINS_MAX, Domain
from fileserver.model.access.revocations import HASHES_MAX, RevokedSecrets, is_salted_hash
from fileserver.model.access.users import (
    ANYONE,
    OLD_SECRET_BYTES_MAX,
    OLD_SECRETS_MAX,
    SETTINGS_BYTES_MAX,
    USER_BYTES_MAX,
    Settings,
    User,
    is_valid_key,
)
from fileserver.model.files import MAX_EXPTIME_SECONDS, NAME_BYTES_MAX, QUOTA_PREFIX_BYTES_MAX
from fileserver.model.formats.dump_formats import has_named_fields
from fileserver.model.formats.record_kinds import (
    BucketLifecycle,
    ConfiguredBucket,
    FileGaps,
    RuleGaps,
    parse_record,
    record_lines,
    records_of,
    rule_set_among,
)
from fileserver.model.formats.released import settings_text
from fileserver.model.keeping.kept import AGE_US_MAX, KeepRule
from fileserver.model.keeping.lifecycle import is_valid_rule
from fileserver.model.keeping.safety_net import NetSetting
from fileserver.model.quotas import Quota
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import NAMED_FIELDS_SINCE, SEVERAL_DOMAINS_SINCE, SUPPORTED_VERSION

_FIRST_WORD: Final = b"records "
_CREDENTIAL_MAX: Final = 1 << 48
"""Far more than a cluster gives out, and far less than `WITHOUT_USERS`."""
_has_separator: Final = re.compile(rb"[ \r\n]").search
"""Finds what would break the lines in which replies list users and quotas."""


def settings_lines(settings: ClusterSettings, dump_format: int) -> Iterator[bytes]:
    """Yield the lines for a dump of this format. The rules take long, so they are encoded on demand."""
    if not has_named_fields(dump_format):
        return settings_text.settings_lines(settings)
    first_line = b"%b%d\n" % (_FIRST_WORD, settings.rows)
    return chain([first_line], record_lines(settings_records(settings), dump_format))


def settings_records(settings: ClusterSettings) -> Iterator[object]:
    """Yield each record that a backup holds."""
    yield from settings.users
    yield from settings.revoked
    yield from settings.quotas
    yield from records_of(settings.rule_set)
    yield from settings.domains
    if settings.members_restricted:
        yield RESTRICTION
    if settings.net != NetSetting():
        yield settings.net


def parse_settings(text: bytes, cluster_version: int = SUPPORTED_VERSION) -> ClusterSettings:
    """Read the text of any format, as an import in this cluster version does. Raises ValueError."""
    if cluster_version < NAMED_FIELDS_SINCE or not text.startswith(_FIRST_WORD):
        return settings_text.parse_settings_text(text, cluster_version)
    first_line, *lines = text.splitlines()
    rows = int(first_line.removeprefix(_FIRST_WORD))
    records = [_parse_line(line, cluster_version) for line in lines]
    users = [record for record in records if isinstance(record, User)]
    if len({user.name for user in users}) < len(users):
        raise ValueError("a user is there twice")
    quotas = [record for record in records if isinstance(record, Quota)]
    domains = tuple(record for record in records if isinstance(record, Domain))
    if cluster_version < SEVERAL_DOMAINS_SINCE:
        domains = domains[:1]
    if len(domains) > DOMAINS_MAX or len({domain.name for domain in domains}) < len(domains):
        raise ValueError(f"a public name is there twice, or there are more than {DOMAINS_MAX}")
    revoked = tuple(record for record in records if isinstance(record, RevokedSecrets))
    members_restricted = any(isinstance(record, Admissions) for record in records)
    return ClusterSettings(
        users,
        quotas,
        rule_set_among(records),
        rows,
        domains=domains,
        revoked=revoked,
        members_restricted=members_restricted,
        net=next((record for record in records if isinstance(record, NetSetting)), NetSetting()),
    )


def one_line_per_setting(text: bytes) -> bytes:
    """Return valid settings in the released format, in which each secret has a line of its own."""
    if not text.startswith(_FIRST_WORD):
        return text
    return b"".join(settings_text.settings_lines(parse_settings(text)))


def why_not_storable(text: bytes) -> str | None:
    """Return why settings must not enter the log, if so."""
    if not text.startswith(_FIRST_WORD):
        return settings_text.why_not_storable(text)
    try:
        parse_settings(text)
    except ValueError as error:
        return str(error)
    return None


def _parse_line(line: bytes, cluster_version: int) -> object:
    record = parse_record(line, cluster_version)
    if not _is_importable(record):
        raise ValueError(f"a stored {type(record).__name__} has a value that no backup has")
    return record


def _is_importable(record: object) -> bool:
    """Return whether a record is within the limits that the commands enforce, which an import bypasses."""
    match record:
        case User():
            return _is_importable_user(record)
        case RevokedSecrets(name, hashes):
            return len(name) <= USER_BYTES_MAX and 0 < len(hashes) <= HASHES_MAX and all(map(is_salted_hash, hashes))
        case NetSetting(age_us):
            return 0 <= age_us <= AGE_US_MAX
        case Quota():
            is_in_range = max(record.bytes_max, record.files_max) <= MAX_EXPTIME_SECONDS
            return is_in_range and len(record.prefix) <= QUOTA_PREFIX_BYTES_MAX and not _has_separator(record.prefix)
        case KeepRule(prefix=name) | RuleGaps(prefix=name) | FileGaps(name=name):
            return len(name) <= NAME_BYTES_MAX and b"\n" not in name
        case BucketLifecycle(bucket, rule):
            return len(bucket) <= NAME_BYTES_MAX and not _has_separator(bucket) and is_valid_rule(rule)
        case ConfiguredBucket(bucket, settings):
            settings.check()
            return settings.belong_to(bucket)
        case Domain():
            return record.is_valid
        case Admissions():
            return record == RESTRICTION
        case _:  # The other kinds belong to a cluster's servers, and not to its data.
            return False


def _is_importable_user(user: User) -> bool:
    if len(user.name) > USER_BYTES_MAX or _has_separator(user.name) or max(user.credentials) > _CREDENTIAL_MAX:
        return False
    if user.key and (user.name == ANYONE or not is_valid_key(user.key)):
        return False
    if len(user.old_secrets) > 2 * OLD_SECRETS_MAX:
        return False
    if any(old.deadline_us <= 0 or len(old.secret) > OLD_SECRET_BYTES_MAX for old in user.old_secrets):
        return False
    # Token and permissions are set separately, each up to the limit.
    if len(user.settings) > 3 * SETTINGS_BYTES_MAX:
        return False
    parsed = Settings.parse(user.settings)
    return (parsed.token or b"") == user.token and (parsed.permissions or ()) == user.permissions
