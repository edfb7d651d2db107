"""Turns what callers pass into commands and their fields, and explains a wrong type in one line."""

from __future__ import annotations

import math
import operator
import os
import re
import sys
import time
import warnings
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from functools import partial
from mmap import mmap
from typing import Any, Final, TypeAlias

from fileserver.client.core.servers import KnownServers
from fileserver.client.errors import BadRequestError
from fileserver.client.results import EscapedBytes
from fileserver.config import Address
from fileserver.config.addresses import parse_hosts
from fileserver.model import commands, names
from fileserver.model.access.users import USER_BYTES_MAX
from fileserver.model.files import PATH_BYTES_MAX, VERSION_MAX, Attributes, describe_timestamp, is_timestamp
from fileserver.model.keeping.kept import AGE_US_MAX, DAY_US, RuleState
from fileserver.model.names import is_forbidden, is_too_long, stored_name, text_of
from fileserver.protocol.details import attributes_of
from fileserver.protocol.fields import EXPTIME, OFFSET, SIZE, VERSION, Field, LineError

ServerList: TypeAlias = str | Address | Iterable[str | Address]
"""Text can list several addresses, separated by commas or spaces."""
Content: TypeAlias = bytes | bytearray | memoryview | mmap | str
AnyName: TypeAlias = bytes | str | os.PathLike[str]
"""A name, or a PurePosixPath. Naming that class here would load pathlib in every program."""
AnyPath: TypeAlias = str | bytes | os.PathLike[str]
Seconds: TypeAlias = float | timedelta
When: TypeAlias = int | datetime | timedelta
"""An instant of the past: a version, a date, or an age."""

_SECOND: Final = timedelta(seconds=1)
DEFAULT_LINK_SECONDS = 24 * 3600
_SERVED_ATTRIBUTES: Final = frozenset(
    ("cache-control", "content-disposition", "content-encoding", "content-language", "content-type")
)
_match_header: Final = partial(re.fullmatch, r"(cache|content)[-_]?(.+)", flags=re.IGNORECASE)
_is_plain = re.compile(rb"[!-$&-~]{1,%d}" % PATH_BYTES_MAX).fullmatch
"""Matches printable ASCII without spaces and percent signs."""


def warn(message: str) -> None:
    """Warn of a likely mistake, at the line that called the client. Quintet's own programs get no advice on Python."""
    frame = sys._getframe()  # noqa: SLF001 - it is documented
    level = 1
    while frame.f_back and frame.f_globals.get("__name__", "").startswith("fileserver.client."):
        frame = frame.f_back
        level += 1
    if not frame.f_globals.get("__name__", "").startswith("fileserver."):
        warnings.warn(message, stacklevel=level)


def parse_servers(servers: ServerList) -> tuple[Address, ...]:
    """Return the addresses. Raises ValueError if there are none, or if one is malformed."""
    if isinstance(servers, KnownServers):
        return servers
    if isinstance(servers, str | bytes | Address) or not isinstance(servers, Iterable):
        servers = [servers]
    addresses = tuple(address for each in servers for address in _addresses(each))
    if not addresses:
        raise ValueError("a client needs at least one server")
    return addresses


def _addresses(server: str | Address) -> Iterable[Address]:
    if isinstance(server, Address):
        return [server]
    if not isinstance(server, str):
        raise TypeError(f"a server must be given as 'host:port' or as an Address, not as {server!r}")
    return parse_hosts(server)


def check_timeout(seconds: Seconds) -> float:
    """Return the timeout as a number, which may be ``math.inf``."""
    if (number := check_wait("timeout_seconds", seconds)) < 0:
        raise ValueError(f"timeout_seconds can't be {seconds!r}")
    return number


def check_wait(meaning: str, seconds: Seconds) -> float:
    """Return a time to wait as a number. It may be negative, as the time until a deadline that has passed is."""
    if isinstance(seconds, timedelta):
        return seconds.total_seconds()
    try:
        is_nan = math.isnan(seconds)
    except TypeError:
        raise TypeError(f"{meaning} must be a number or a timedelta, not {seconds!r}") from None
    if is_nan:
        raise ValueError(f"{meaning} must be a number, not nan")
    return float(seconds)


def encode_name(name: AnyName) -> bytes:
    """Return the name of a file. Text is a path, and bytes are a name in which white space may be unescaped."""
    if not isinstance(name, str | bytes | bytearray | memoryview):
        name = names.name_of(encode_path(name))
    try:
        encoded = name.encode() if isinstance(name, str) else bytes(name)
    except UnicodeEncodeError:
        raise BadRequestError(f"a name must be valid UTF-8: {name!a}") from None
    if not _is_plain(encoded):
        if isinstance(name, str):
            encoded = names.name_of(encoded)
        try:
            encoded.decode()
        except UnicodeDecodeError as error:
            if error.reason != "unexpected end of data":  # A prefix may end in the middle of a character.
                raise BadRequestError("the name is not valid UTF-8") from None
            encoded = stored_name(encoded[: error.start]) + encoded[error.start :]
        else:
            encoded = stored_name(encoded)
        if not encoded or is_too_long(encoded):
            raise BadRequestError(f"a path must have 1 to {PATH_BYTES_MAX} bytes, not {len(names.path_of(encoded))}")
    return encoded


def encode_path(path: object) -> bytes:
    """Encode a PurePosixPath without escaping it. The top folder, which pathlib spells ``.``, is empty."""
    from pathlib import PurePosixPath  # noqa: PLC0415 - whoever passes one has loaded it

    if not isinstance(path, PurePosixPath):
        raise TypeError(f"a name must be str or bytes, not {type(path).__name__}; a PurePosixPath works too")
    try:
        return str(path).encode() if path.parts else b""
    except UnicodeEncodeError:
        raise BadRequestError(f"a name must be valid UTF-8: {path!a}") from None


def name_of(path: AnyName) -> str:
    """Return the text that identifies the file with this path in the clients, which is that path."""
    if isinstance(path, os.PathLike):
        return encode_path(path).decode()
    if isinstance(path, EscapedBytes):  # The client has returned this as a name.
        return names.path_of(path).decode()
    return path if isinstance(path, str) else path.decode()


def encode_any_name(name: AnyName) -> bytes:
    """Like `encode_name`, for text that can't be meant as a path, such as the name of a user."""
    return encode_name(name.encode(errors="surrogatepass") if isinstance(name, str) else name)


def encode_attributes(attributes: Mapping[str, str] | None) -> Attributes:
    """Return attributes as a command has them."""
    try:
        encoded = attributes_of(dict(attributes)) if attributes else ()
    except ValueError as error:
        raise BadRequestError(str(error)) from None
    for key, text in encoded:
        if text and key not in _SERVED_ATTRIBUTES and (match := _match_header(key)):
            served = f"{match[1]}-{match[2]}".lower()
            if served in _SERVED_ATTRIBUTES and served not in dict(encoded):
                warn(f"the attribute {key!r} is stored, but never served as a header: spell it {served!r}")
    return encoded


def encode_prefix(prefix: AnyName) -> bytes:
    """Encode the start of names, which may be empty.

    A PurePosixPath means a folder: it drops its trailing slash, and ``app/`` must not select ``apple``.
    """
    if not isinstance(prefix, str | bytes) and isinstance(prefix, os.PathLike):
        prefix = names.name_of(encode_path(prefix))
        if prefix and not prefix.endswith(b"/"):
            prefix += b"/"
    return encode_name(prefix) if prefix else b""


def encode_nonempty_prefix(prefix: AnyName) -> bytes:
    """Encode the prefix of a request that must not select all files."""
    return encode_name(encode_prefix(prefix) if isinstance(prefix, os.PathLike) else prefix)


def encode_explicit_prefix(prefix: AnyName) -> bytes:
    """Encode the prefix of files to delete, rename or purge, which must say that it is one."""
    from fileserver.client.explicit_prefixes import explicit_prefix  # noqa: PLC0415 - few programs need it

    return explicit_prefix(encode_nonempty_prefix(prefix))


def encode_client(name: bytes | str) -> bytes:
    """Encode the name of a client. It is checked here, because it is sent together with the first change."""
    encoded = encode_any_name(name)
    text = name if isinstance(name, str) else bytes(name).decode("utf-8", "surrogateescape")
    if len(encoded) > USER_BYTES_MAX or any(map(is_forbidden, text)):
        rule = f"1 to {USER_BYTES_MAX} bytes of printable UTF-8, without white space"
        raise BadRequestError(f"a client's name must have {rule}: {text!r}")
    return encoded


def encode_content(content: Content) -> bytes:
    """Encode text as UTF-8. Mutable content, such as a bytearray, is copied."""
    if isinstance(content, bytes):
        return content
    if isinstance(content, str):
        return content.encode()
    if isinstance(content, bytearray):
        return bytes(content)
    from fileserver.client.guesses.buffers import bytes_in  # noqa: PLC0415 - few calls need it

    return bytes_in(content)


def check_version(version: int) -> int:
    """Return a version. Raises TypeError and BadRequestError if it isn't valid."""
    if version is True:
        raise TypeError("True isn't a version: pass a file's version, and options such as missing_ok=True by keyword")
    return _not_negative(VERSION, whole_number("the version", version))


class DateOfAge(datetime):
    """A date that was counted back from this machine's clock, which may differ from the cluster's."""


def check_when(at: When) -> int | datetime:
    """Return an instant as a version, or as a date with a time zone. A date without one is in local time."""
    if isinstance(at, timedelta):
        if at < timedelta():
            raise ValueError(f"an age can't be negative, as {at.total_seconds():g} s is")
        return DateOfAge.now(UTC) - min(at, timedelta(days=365_000))  # Dates begin with the year 1.
    if isinstance(at, datetime):
        return at.astimezone() if at.utcoffset() is None else at
    if isinstance(at, bool) or not hasattr(at, "__index__"):
        raise TypeError(f"an instant must be a version, a datetime or a timedelta, not {at!r}")
    return check_version(at)


def check_count(meaning: str, count: int) -> int:
    """Return an offset, a length or a limit. Anything beyond the protocol's numbers is beyond any file too."""
    if whole_number(meaning, count) < 0:
        raise ValueError(f"{meaning} must be 0 or more, not {count}")
    return min(int(count), VERSION_MAX)


def check_seconds(seconds: Seconds) -> int:
    """Return the time until a file expires if it is valid."""
    number = seconds if type(seconds) is int else whole_seconds("expires_in_seconds", seconds)
    if isinstance(seconds, bool) and seconds:
        raise TypeError("True isn't an expiry: pass a number of seconds, or keep_expiry=True")
    if isinstance(seconds, timedelta) and not number:
        raise BadRequestError("timedelta(0) isn't an expiry: call delete() to remove a file now, or pass 0 for never")
    if not isinstance(seconds, timedelta) and is_timestamp(number, time.time):
        raise BadRequestError(describe_timestamp(number))
    return _not_negative(EXPTIME, number)


def check_expiry(seconds: Seconds | None) -> int:
    """Like `check_seconds`, where None means never."""
    if seconds is not None and (type(seconds) is timedelta or seconds):
        return check_seconds(seconds)
    return 0


def whole_seconds(meaning: str, seconds: Seconds) -> int:
    """Return seconds as an int. Raises TypeError for a number with a fraction.

    A timedelta, which is often the difference of two dates, is rounded away from 0, because 0 would mean never.
    """
    if isinstance(seconds, timedelta):
        return seconds // _SECOND if seconds < timedelta() else -(-seconds // _SECOND)
    number: Any = seconds
    return int(number) if isinstance(number, float) and number.is_integer() else whole_number(meaning, number)


def whole_number(meaning: str, number: int) -> int:
    """Return a number as an int. Raises TypeError if it isn't a whole one."""
    try:
        return operator.index(number)
    except TypeError:
        raise TypeError(f"{meaning} must be a whole number, not {number!r}") from None


def _not_negative(field: Field, number: int) -> int:
    """Refuse a negative number as a server would. In a command it could stand for any version, or the same expiry."""
    try:
        return number if number >= 0 else field.parse(field.encode(number))
    except LineError as error:
        raise BadRequestError(str(error)) from None


# Commands, for clients and transactions


def write_command(
    name: AnyName,
    content: Content,
    expires_in_seconds: Seconds | None,
    attributes: Mapping[str, str] | None = None,
    *,
    keep_expiry: bool = False,
) -> commands.Write:
    """Return the command that creates or replaces a file."""
    if keep_expiry:
        _refuse_expiry(expires_in_seconds)
        return commands.WriteKeepingExpiry(
            encode_name(name), encode_content(content), attributes=encode_attributes(attributes)
        )
    return commands.Write(
        encode_name(name),
        encode_content(content),
        check_expiry(expires_in_seconds),
        encode_attributes(attributes) if attributes else (),
    )


def cas_command(
    name: AnyName,
    version: int,
    content: Content,
    expires_in_seconds: Seconds | None,
    attributes: Mapping[str, str] | None = None,
    *,
    keep_expiry: bool = False,
) -> commands.Cas:
    """Return the command that replaces a version of a file."""
    encoded = encode_name(name)
    if_version = check_version(version)
    if keep_expiry:
        _refuse_expiry(expires_in_seconds)
        return commands.CasKeepingExpiry(
            encoded, encode_content(content), if_version, attributes=encode_attributes(attributes)
        )
    return commands.Cas(
        encoded,
        encode_content(content),
        if_version,
        check_expiry(expires_in_seconds),
        encode_attributes(attributes) if attributes else (),
    )


def _refuse_expiry(expires_in_seconds: Seconds | None) -> None:
    if expires_in_seconds:
        raise ValueError(f"pass either keep_expiry or expires_in_seconds={expires_in_seconds!r}, not both")


def increment_command(name: AnyName, by: int, expires_in_seconds: Seconds | None) -> commands.AddToCounter:
    """Return the command that adds to a counter."""
    return commands.AddToCounter(encode_name(name), whole_number("by", by), check_expiry(expires_in_seconds))


def append_command(name: AnyName, content: Content, expires_in_seconds: Seconds | None) -> commands.Append:
    """Return the command that adds to a file. The server fills in the size limit."""
    exptime = commands.KEEP_EXPTIME if expires_in_seconds is None else check_seconds(expires_in_seconds)
    return commands.Append(encode_name(name), encode_content(content), 0, exptime)


def patch_command(name: AnyName, offset: int, content: Content) -> commands.Patch:
    """Return the command that replaces some bytes of a file. The server fills in the size limit."""
    offset = _not_negative(OFFSET, whole_number("the offset", offset))
    return commands.Patch(encode_name(name), offset, encode_content(content), 0)


def truncate_command(name: AnyName, size: int) -> commands.Truncate:
    """Return the command that gives a file a size. The server fills in the size limit."""
    return commands.Truncate(encode_name(name), _not_negative(SIZE, whole_number("the size", size)), 0)


def delete_command(name: AnyName, version: int | None) -> commands.Delete:
    """Return the command that deletes a file, or a version of it."""
    return commands.Delete(encode_name(name), commands.ANY_VERSION if version is None else check_version(version))


def touch_command(name: AnyName, expires_in_seconds: Seconds, version: int | None = None) -> commands.Touch:
    """Return the command that sets when a file expires."""
    if version is not None:
        return commands.TouchVersion(encode_name(name), check_seconds(expires_in_seconds), check_version(version))
    return commands.Touch(encode_name(name), check_seconds(expires_in_seconds))


def attributes_command(name: AnyName, attributes: Mapping[str, str]) -> commands.SetAttributes:
    """Return the command that changes some attributes of a file."""
    return commands.SetAttributes(encode_name(name), encode_attributes(attributes))


def copy_command(name: AnyName, target: AnyName, attributes: Mapping[str, str] | None) -> commands.Copy:
    """Return the command that copies a file, with its own attributes unless others are given."""
    return commands.Copy(*_source_and_target(name, target), encode_attributes(attributes), attributes is None)


def rename_command(name: AnyName, target: AnyName) -> commands.Rename:
    """Return the command that renames a file."""
    return commands.Rename(*_source_and_target(name, target))


def _source_and_target(name: AnyName, target: AnyName) -> tuple[bytes, bytes]:
    """Encode both names. Only a folder's marker may replace another, because listings hide such files."""
    old = encode_name(name)
    new = encode_name(target)
    if new.endswith(b"/") and not old.endswith(b"/"):
        raise folder_target_error(old, new)
    return old, new


def folder_target_error(name: bytes, folder: bytes) -> ValueError:
    """Return the error for copying or renaming a file onto a folder."""
    full_path = text_of(names.path_of(folder + name.rpartition(b"/")[2]))
    target = text_of(names.path_of(folder))
    return ValueError(f"the target {target!r} is a folder: pass the file's full new name, such as {full_path!r}")


def rename_all_command(prefix: AnyName, target: AnyName) -> commands.RenameAll:
    """Return the command that replaces a prefix."""
    from fileserver.client.explicit_prefixes import refuse_starred_target  # noqa: PLC0415 - few programs need it

    old = encode_explicit_prefix(prefix)
    new = encode_nonempty_prefix(target)
    refuse_starred_target(encode_nonempty_prefix(prefix), new)
    if old.endswith(b"/") != new.endswith(b"/"):
        folders = tuple(text_of(names.path_of(each)).removesuffix("/") + "/" for each in (old, new))
        raise BadRequestError(f"only one of the prefixes ends with '/': for a folder, call rename_all{folders!r}")
    return commands.RenameAll(old, new)


def keep_command(prefix: AnyName, days: float | timedelta | None, versions: int | None) -> commands.SetRule:
    """Return the command that replaces a rule. It takes 0 for no limit, which a caller who passes 0 doesn't mean."""
    age_us = 0
    if days is not None:
        number = days / timedelta(days=1) if isinstance(days, timedelta) else check_wait("days", days)
        if not 0 < number <= AGE_US_MAX // DAY_US:
            most = AGE_US_MAX // DAY_US
            raise ValueError(f"days must be above 0 and at most {most}, not {number:g}; leave it out for no limit")
        age_us = max(round(number * DAY_US), 1)
    if versions is not None and not 0 < whole_number("versions", versions) <= AGE_US_MAX:
        raise ValueError(f"versions must be from 1 to {AGE_US_MAX}, not {versions}; leave it out for no limit")
    return commands.SetRule(encode_prefix(prefix), int(RuleState.KEEPING), age_us, int(versions or 0))
