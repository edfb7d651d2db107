"""The chunks in which snapshots of formats 3 and 4 have their records, by position.

==============  ======================================================================================================
``QUOTAS``      for each quota an array of prefix, maximum bytes and files
``USERS``       the last credential, and for each user an array of name, credential and settings, which the key's
                credential and the key follow if there is one. Since cluster version 4, an array for each old secret
                follows these. Since version 5, a map from credentials to dates and `User.invites_since_us` come last,
                if either is set
``ADMISSIONS``  how often join tokens were revoked, and the last id of a server that joined; since cluster version 4.
                Since version 5 also the date of the last revocation, if there was one
``FILES``       names (array), versions, deadlines (:mod:`fileserver.store.formats.columns`), content (array). If any
                file has a date, these follow as a column. Origins are among the attributes
``RULES``       the number of rows, their digest, the clock at the last date, and some
                :mod:`~fileserver.model.formats.released.rule_lines`
``ROWS``        for each row an array of its name, flags, ten numbers, content and client, and ``[key, value]`` pairs
==============  ======================================================================================================

The functions that read a chunk can raise LookupError, OverflowError, TypeError and ValueError.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Any, Final

import attrs
import cbor2

from fileserver.model.access.admissions import Admissions
from fileserver.model.access.users import OldSecret, User
from fileserver.model.content.contents import PIECE_BYTES, group_up_to
from fileserver.model.files import File, Name
from fileserver.model.formats.released.origins import fold_origin, unfold_origin
from fileserver.model.formats.released.rule_lines import rule_lines
from fileserver.model.formats.released.users import (
    old_secret_fields,
    user_from,
    user_settings,
    with_dates,
)
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.quotas import Quota
from fileserver.model.schema import INT64_MAX
from fileserver.store.formats import snapshot_chunks as chunks
from fileserver.store.formats.columns import pack_numbers, unpack_numbers
from fileserver.store.formats.fields import are_attributes
from fileserver.store.formats.snapshot_chunks import BadSnapshot, FileColumns, KeptTotals, require_numbers
from fileserver.store.tables.kept.row import Row
from fileserver.store.tables.users import UserTable

FORMAT: Final = 4
_QUOTAS_PER_CHUNK: Final = 256
_USER_OVERHEAD_BYTES: Final = 100
_RULE_BYTES_PER_CHUNK: Final = PIECE_BYTES // 2
_ROW_HEAD: Final = (
    *("name", "flags", "id", "version", "since", "since_us", "until", "until_us", "until_clock_us"),
    *("size", "modified_us", "charged_bytes"),
)
"""The fields of a row before its content."""
_head_of: Final = attrgetter(*_ROW_HEAD)


def format_fields(_cluster_version: int) -> tuple[object, ...]:
    """Return the first fields of the header."""
    return (FORMAT,)


def quota_chunks(quotas: Sequence[Quota]) -> Iterator[bytes]:
    """Encode the quotas."""
    limits = ((quota.prefix, quota.bytes_max, quota.files_max) for quota in quotas)
    return chunks.item_chunks(chunks.QUOTAS, limits, _QUOTAS_PER_CHUNK)


def quotas_in(fields: Sequence[Any]) -> Iterator[Quota]:
    """Read the fields of ``QUOTAS``."""
    for prefix, bytes_max, files_max in fields:
        require_numbers(bytes_max, files_max)
        if type(prefix) is not bytes:
            raise BadSnapshot("the prefix of a quota is not a byte string")
        yield Quota(prefix, bytes_max, files_max)


def user_chunks(users: UserTable) -> Iterator[bytes]:
    """Encode the users."""
    items: list[tuple[object, ...]] = []
    size_bytes = 0
    for name, user in sorted(users.by_name.items()):
        settings = user_settings(user)
        dates = user.dates
        last_fields = (dates, user.invites_since_us) if dates or user.invites_since_us else ()
        key_fields = (user.key_credential, user.key) if user.key or user.old_secrets or last_fields else ()
        old_secrets = map(old_secret_fields, user.old_secrets)
        items.append((name, user.credential, settings, *key_fields, *old_secrets, *last_fields))
        size_bytes += len(settings) + len(user.key) + _USER_OVERHEAD_BYTES * (1 + len(dates))
        size_bytes += sum(len(each.secret) + _USER_OVERHEAD_BYTES for each in user.old_secrets)
        if size_bytes >= PIECE_BYTES:
            yield cbor2.dumps((chunks.USERS, users.last_credential, *items))
            items = []
            size_bytes = 0
    yield cbor2.dumps((chunks.USERS, users.last_credential, *items))


def load_users(users: UserTable, fields: Sequence[Any]) -> None:
    """Add the users of a ``USERS`` chunk."""
    last_credential, *items = fields
    require_numbers(last_credential)
    for item in items:
        users.put(_user_in(*item))
    users.last_credential = last_credential


def _user_in(name: Any, credential: Any, settings: Any, *rest: Any) -> User:
    key_credential, key, *others = rest or (0, b"")
    dates: Any = {}
    since_us: Any = 0
    has_dates = len(others) >= 2 and type(others[-2]) is dict
    if has_dates:
        *others, dates, since_us = others
    require_numbers(credential, key_credential, since_us, *dates, *dates.values())
    if type(name) is not bytes or type(settings) is not bytes or type(key) is not bytes:
        raise BadSnapshot("a user's name or settings aren't byte strings")
    if any([*map(type, each)] != [bool, int, int, bytes] for each in others):
        raise BadSnapshot("an old secret of a user is invalid")
    user = attrs.evolve(
        user_from(name, credential, settings),
        key_credential=key_credential,
        key=key,
        old_secrets=tuple(OldSecret(*each) for each in others),
        invites_since_us=since_us,
    )
    return with_dates(user, dates)


def admissions_chunk(admissions: Admissions) -> bytes:
    """Encode the admissions. Release 0.5.0 can't read the date, so that is left out unless it is set."""
    date = (admissions.revoked_us,) if admissions.revoked_us else ()
    return cbor2.dumps((chunks.ADMISSIONS, admissions.revocations, admissions.last_server_id, *date))


def admissions_in(revocations: int, last_server_id: int = 0, revoked_us: int = 0) -> Admissions:
    """Read the fields of ``ADMISSIONS``."""
    return Admissions(revocations=revocations, last_server_id=last_server_id, revoked_us=revoked_us)


def for_attribute_chunks(files: list[tuple[Name, File]]) -> list[tuple[Name, File]]:
    """Return the files with the attributes to store, which include their origins."""
    return [(name, _with_folded_origin(file) if file.origin else file) for name, file in files]


def _with_folded_origin(file: File) -> File:
    return file._replace(attributes=fold_origin(file.attributes, file.origin))


def file_chunk(files: FileColumns) -> bytes:
    """Encode some files without their attributes."""
    dates = (pack_numbers(files.dates),) if any(files.dates) else ()
    columns = files.names, pack_numbers(files.versions), pack_numbers(files.deadlines), files.contents
    return cbor2.dumps((chunks.FILES, *columns, *dates))


def files_in(fields: Sequence[Any]) -> FileColumns:
    """Read the fields of ``FILES``."""
    names, versions, deadlines, contents, *optional = fields
    (dates,) = optional or (0,)
    count = len(names)
    return FileColumns(
        names=names,
        versions=unpack_numbers(versions, count),
        deadlines=unpack_numbers(deadlines, count),
        contents=contents,
        dates=unpack_numbers(dates, count),
    )


def rule_chunks(totals: KeptTotals, rule_set: RuleSet) -> Iterator[bytes]:
    """Encode the rules, and the totals of the rows."""
    for lines in group_up_to(_RULE_BYTES_PER_CHUNK, rule_lines(rule_set)):
        yield cbor2.dumps((chunks.RULES, totals.rows, totals.digest, totals.dated_clock_us, b"".join(lines)))


def row_chunk(rows: Sequence[Row], contents: Sequence[Any]) -> bytes:
    """Encode some rows, given their encoded content."""
    arrays = (
        (*_head_of(row), content, row.client, *fold_origin(row.attributes, row.origin))
        for row, content in zip(rows, contents, strict=True)
    )
    return cbor2.dumps((chunks.ROWS, *arrays))


def rows_in(fields: Sequence[Any]) -> list[Row]:
    """Read the fields of ``ROWS``. The content is still encoded."""
    return [*map(_row_in, fields)]


def _row_in(fields: Sequence[Any]) -> Row:
    head = fields[: len(_ROW_HEAD)]
    content, client, *pairs = fields[len(_ROW_HEAD) :]
    name, *numbers = head
    folded = tuple(map(tuple, pairs))
    if not are_attributes(folded):
        raise BadSnapshot("the attributes of a kept version are invalid")
    if {type(name), type(client)} != {bytes} or {*map(type, numbers)} != {int}:
        raise BadSnapshot("a field of a kept version is invalid")
    if max(map(abs, numbers)) > INT64_MAX:
        raise BadSnapshot("a number of a kept version is out of range")
    attributes, origin = unfold_origin(folded)
    named = dict(zip(_ROW_HEAD, head, strict=True))
    return Row(**named, content=content, attributes=attributes, client=client, origin=origin)
