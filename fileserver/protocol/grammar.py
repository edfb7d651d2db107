"""The grammar of request lines. To add a request, add a `Syntax` to `GRAMMAR`: parser, encoder and help follow from it.

Each request also needs a row in docs/reference/protocol.md, or if it is internal in this folder's README.md.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from fileserver.model import admin, commands, queries
from fileserver.model.access.users import KEY_BYTES_MAX, OLD_SECRET_BYTES_MAX, SETTINGS_BYTES_MAX
from fileserver.model.commands import (
    ALL_SETTINGS_BYTES_MAX,
    DECLARATIONS,
    DOMAIN_BYTES_MAX,
    LIFECYCLE_BYTES_MAX,
    KeyedId,
    Proposal,
    RequestId,
)
from fileserver.model.content.contents import PIECE_BYTES, Content, bytes_of
from fileserver.model.errors import Reason
from fileserver.model.files import with_flags
from fileserver.model.locks.file_locks import SPANS_BYTES_MAX
from fileserver.model.s3.buckets import BUCKET_SETTINGS_BYTES_MAX
from fileserver.model.s3.puts import put_of
from fileserver.model.values import declared_fields
from fileserver.protocol import requests
from fileserver.protocol.details import JSON_BYTES_MAX
from fileserver.protocol.fields import (
    AMOUNT,
    AUTHOR_OR_ALL,
    BOOLEAN,
    CLIENT,
    COUNT,
    DATE,
    DUMP_FORMAT,
    EXPTIME,
    EXPTIME_OR_KEEP,
    FLAGS,
    ID_OR_LATEST,
    IDENTITY,
    LEASE,
    LIMIT_OR_SAME,
    NAME,
    NEW_USER,
    NUMBYTES,
    OFFSET,
    ORIGIN,
    PART,
    PERIOD,
    QUOTA_LIMIT,
    QUOTA_PREFIX,
    REQUEST_NUMBER,
    RETENTION_MODE,
    REVISION,
    RULE_STATE,
    SECONDS,
    SERVER_ID,
    SIZE,
    STORED_PREFIX,
    SWITCH,
    UPLOAD,
    USER_OR_ALL,
    VERSION,
    VERSION_OR_ANY,
    VERSION_OR_INSTANT,
    VERSION_OR_NOW,
    WHEN,
    WORD,
    Field,
    LineError,
    whole_number,
)
from fileserver.protocol.requests import Request

ONCE_PREFIX: Final = ("once", "<client>", "<number>")
"""Makes a change safe to send again."""
KEYED_PREFIX: Final = ("keyed", "<key>", "<note>")
"""Takes the place of `ONCE_PREFIX` for HTTP's idempotency keys. Only the server's own gateway may send it."""
FLAGS_PREFIX: Final = ("flags", "<flags>")
"""Sets memcached's flags, so that bin/fs can copy and restore files."""
TLS_HANDSHAKE: Final = b"\x16\x03"
"""What a client sends first if it expects TLS, for example because of https in a URL."""
_JOIN_BYTES_MAX: Final = 4096
_BYTE_ORDER_MARK: Final = b"\xef\xbb\xbf"
_may_announce_content: Final = re.compile(rb"[^A-Za-z\x80-\xff]*[0-9]|noreply|(?i:keep)").fullmatch
"""Whether content may follow a line that ends in this word: a number, or what may come after a byte count."""


class Extension(NamedTuple):
    """A subclass that a request stands for if it uses a newer feature. The fields of a released command are frozen."""

    kind: type
    applies: Callable[[Mapping[str, Any]], bool]
    """Decides by the values of a parsed line."""


def _keeps_expiry(values: Mapping[str, Any]) -> bool:
    return values.get("exptime") == commands.KEEP_EXPTIME


def _names_version(values: Mapping[str, Any]) -> bool:
    return "if_version" in values


def _names_checksum(values: Mapping[str, Any]) -> bool:
    return "if_checksum" in values


def _names_origin(values: Mapping[str, Any]) -> bool:
    return "origin" in values


class Syntax:
    """The syntax and meaning of one request."""

    def __init__(
        self,
        usage: str,
        kind: type,
        summary: str = "",
        *,
        once: bool = False,
        flags: bool = False,
        is_put: bool = False,
        content_bytes_max: int | None = None,
        fixed: Mapping[str, object] | None = None,
        defaults: Mapping[str, object] | None = None,
        extension: Extension | None = None,
        **fields: Field,
    ) -> None:
        """Declare a request.

        Args:
            usage: its first word, and a placeholder for each field. Optional ones are in brackets.
            kind: the command, query or other request that it stands for.
            summary: what `help` says about it. Requests without one are meant for programs, and aren't listed.
            once: whether `ONCE_PREFIX` may precede it.
            flags: whether `FLAGS_PREFIX` may precede it.
            is_put: whether the request stands for the put of its command (:mod:`fileserver.model.s3.puts`).
            content_bytes_max: the limit of its content, if that isn't a file.
            fixed: attributes of ``kind`` that the first word implies.
            defaults: the values of optional fields for which ``kind`` has no default.
            extension: what replaces ``kind`` for some values.
            fields: the attribute of ``kind`` for each placeholder, in order.
        """
        word, *placeholders = usage.split()
        attributes = declared_fields(kind)
        if extension is not None:
            attributes = {**declared_fields(extension.kind), **attributes}
        assert len(placeholders) == len(fields), f"each placeholder needs a field: {usage}"
        self.word: Final = word.encode()
        self.usage: Final = usage
        self.kind: Final = kind
        self.extension: Final = extension
        self.summary: Final = summary
        self.once: Final = once
        self.flags: Final = flags
        self.is_put: Final = is_put
        self.fixed: Final = fixed or {}
        self._presets = {**self.fixed, **(defaults or {})}
        self.fields: Final = tuple(
            (name, *field, self._presets.get(name, attributes[name])) for name, field in fields.items()
        )
        """The attribute, parser, encoder and default of each."""
        self.required: Final = sum(not each.startswith("[") for each in placeholders)
        self.content_attribute: Final = next((name for name, field in fields.items() if field is NUMBYTES), "")
        """Empty if no content follows the line."""
        self.has_file_content: Final = bool(self.content_attribute) and content_bytes_max is None
        self._numbytes_at = [*fields].index(self.content_attribute) + 1 if self.content_attribute else 0
        self.words_before_content: Final = self._numbytes_at if self._numbytes_at > self.required else 0
        """If the content is optional, only a line with more words than this has any."""
        self._content_bytes_max = content_bytes_max
        # A reverse delta can have nearly all of a file's bytes, after up to a piece of numbers.
        self._extra_bytes = PIECE_BYTES if kind is commands.ImportVersion else 0
        self._has_size_max = "size_max" in attributes
        self._is_command = kind in DECLARATIONS

    def content_bytes(self, prefix: tuple[str, ...], words: list[bytes], max_file_bytes: int) -> int:
        """Return the size of the content that follows a line. Raises LineError."""
        at = len(prefix) + self._numbytes_at
        if len(words) <= at:
            raise self._misuse("numbytes is missing", prefix, is_end_unknown=True)
        if not words[at].isdigit():
            why = "numbytes is not a whole number, or the name contains a space"
            raise self._misuse(why, prefix, is_end_unknown=True)
        size_bytes = whole_number(words[at])
        bytes_max = self._content_bytes_max or max_file_bytes
        if size_bytes > bytes_max + self._extra_bytes:
            raise LineError(Reason.CONTENT_TOO_LARGE.text(bytes_max), Reason.CONTENT_TOO_LARGE, is_end_unknown=True)
        return size_bytes

    def parse(self, prefix: tuple[str, ...], words: list[bytes], max_file_bytes: int) -> dict[str, Any]:
        """Return the values that a line has for `build`. Raises LineError."""
        given = words[len(prefix) + 1 :]
        if len(given) < self.required:
            raise self._misuse("a field is missing", prefix)
        if len(given) > len(self.fields):
            raise self._misuse("too many fields", prefix)
        values: dict[str, Any] = {**self._presets}
        for at, word in enumerate(given):
            name, parse, _, _ = self.fields[at]
            values[name] = parse(word)
        if self.is_put and b"/" not in values["name"]:
            raise self._misuse("the name must begin with a bucket and a slash", prefix)
        if self._has_size_max:
            values["size_max"] = max_file_bytes
        if prefix is ONCE_PREFIX:
            values["once"] = RequestId(CLIENT.parse(words[1]), REQUEST_NUMBER.parse(words[2]))
        elif prefix is KEYED_PREFIX:
            values["once"] = KeyedId(CLIENT.parse(words[1]), 0, words[2])
        elif prefix is FLAGS_PREFIX:
            values["attributes"] = with_flags(FLAGS.parse(words[1]))
        return values

    def build(self, values: dict[str, Any], content: Content = b"") -> Request | requests.SetDetails:
        """Return the request that consists of a parsed line and its content."""
        if self.content_attribute == "content":
            values["content"] = content
        elif self.content_attribute in values:
            values[self.content_attribute] = bytes_of(content)
        if not self._is_command:
            return self.kind(**values)  # type: ignore[no-any-return]
        if self.kind is commands.EndImport:
            from fileserver.model.formats.settings import why_not_storable  # noqa: PLC0415 - clients don't need it

            why = why_not_storable(bytes_of(content))
            if why:
                return requests.BadRequest(f"these aren't the users and quotas of a backup: {why}", close=False)
        once = values.pop("once", None)
        kind = self.kind
        if self.extension is not None and self.extension.applies(values):
            kind = self.extension.kind
        command = kind(**values)
        if self.is_put:
            return put_of(command, once)
        return Proposal((command,), once)

    def _misuse(self, why: str, prefix: tuple[str, ...], *, is_end_unknown: bool = False) -> LineError:
        return LineError(f"{why}; usage: {' '.join((*prefix, self.usage))}", is_end_unknown=is_end_unknown)


# fmt: off
GRAMMAR: Final = {syntax.word: syntax for syntax in (
    Syntax("read <name> [<version>]", queries.Read, "read a file, or a version of it",
        name=NAME, version=VERSION_OR_INSTANT),
    Syntax("range <name> <first> <count> [<version>]", queries.ReadRange, "read some bytes; the first is 0",
        name=NAME, start=COUNT, length=COUNT, version=VERSION_OR_INSTANT, fixed={"with_details": False}),
    Syntax("fetch <name> <first> <count> [<version> [<with-flags>]]", queries.ReadRange,
        name=NAME, start=COUNT, length=COUNT, version=VERSION_OR_INSTANT, with_flags=SWITCH,
        fixed={"with_details": True, "with_identity": False}),
    Syntax("excerpt <name> <first> <count> [<version>]", queries.ReadRange,
        name=NAME, start=COUNT, length=COUNT, version=VERSION_OR_INSTANT,
        fixed={"with_details": True, "with_identity": True}),
    Syntax("write <name> <numbytes> [<exptime>]", commands.Write, "create or replace a file",
        name=NAME, content=NUMBYTES, exptime=EXPTIME_OR_KEEP, once=True, flags=True,
        extension=Extension(commands.WriteKeepingExpiry, _keeps_expiry)),
    Syntax("put-object <name> <numbytes> [<exptime>]", commands.Write,
        name=NAME, content=NUMBYTES, exptime=EXPTIME, once=True, is_put=True),
    Syntax("cas <name> <version> <numbytes> [<exptime>]", commands.Cas, "replace this version; 0: create",
        name=NAME, if_version=VERSION_OR_ANY, content=NUMBYTES, exptime=EXPTIME_OR_KEEP, once=True, flags=True,
        extension=Extension(commands.CasKeepingExpiry, _keeps_expiry)),
    Syntax("append <name> <numbytes> [<exptime>]", commands.Append, "add to a file, or create it",
        name=NAME, content=NUMBYTES, exptime=EXPTIME, once=True),
    Syntax("patch <name> <offset> <numbytes>", commands.Patch, "replace some bytes of a file",
        name=NAME, offset=OFFSET, content=NUMBYTES, once=True),
    Syntax("truncate <name> <size>", commands.Truncate, "shorten or extend a file",
        name=NAME, size=SIZE, once=True),
    Syntax("delete <name> [<version>]", commands.Delete, "delete a file, or this version",
        name=NAME, if_version=VERSION, once=True),
    Syntax("touch <name> <exptime> [<version>]", commands.Touch, "change when a file expires",
        name=NAME, exptime=EXPTIME, if_version=VERSION, once=True,
        extension=Extension(commands.TouchVersion, _names_version)),
    Syntax("incr <name> [<by> [<exptime>]]", commands.AddToCounter, "add to a counter, or create it",
        name=NAME, amount=AMOUNT, exptime=EXPTIME, once=True),
    Syntax("copy <name> <target>", commands.Copy, "copy a file",
        name=NAME, target=NAME, once=True),
    Syntax("rename <name> <target>", commands.Rename, "rename a file",
        name=NAME, target=NAME, once=True),
    Syntax("rename-all <prefix> <target>", commands.RenameAll, "rename a folder",
        name=NAME, target=NAME, once=True, fixed={"merges": True}),
    Syntax("rename-all-new <prefix> <target>", commands.RenameAll,
        name=NAME, target=NAME, once=True, fixed={"merges": False}),
    Syntax("delete-all <prefix>", commands.DeleteAll, "delete a folder",
        name=NAME, once=True),
    Syntax("attributes <numbytes> [<date> [<origin>]]", requests.SetDetails,
        content=NUMBYTES, modified_us=DATE, origin=ORIGIN, content_bytes_max=JSON_BYTES_MAX),
    Syntax("info <name> [<version>]", queries.Info, "describe a file as JSON",
        name=NAME, version=VERSION_OR_INSTANT, fixed={"is_replaced": False}),
    Syntax("info-replaced <name>", queries.Info,
        name=NAME, fixed={"is_replaced": True}),
    Syntax("versions <name> [<count> [<before>]]", queries.ListVersions, "list a file's versions as JSON",
        name=NAME, limit=COUNT, before=VERSION),
    Syntax("dir [<prefix>]", queries.ListFiles, "list one folder as JSON",
        prefix=WORD,
        fixed={"start": b"", "limit": None, "with_details": True, "with_folders": True, "with_fates": True}),
    Syntax("fate-page <count> <folders> [<from> [<prefix>]]", queries.ListFiles,
        limit=COUNT, with_folders=BOOLEAN, start=WORD, prefix=WORD, fixed={"with_details": True, "with_fates": True}),
    Syntax("dir-page <count> [<from> [<prefix>]]", queries.ListFiles,
        limit=COUNT, start=WORD, prefix=WORD, fixed={"with_details": True, "with_folders": True}),
    Syntax("info-page <count> [<from> [<prefix>]]", queries.ListFiles,
        limit=COUNT, start=WORD, prefix=WORD, fixed={"with_details": True, "with_folders": False}),
    Syntax("stat <name>", queries.Stat, "show version, size and expiry",
        name=NAME),
    Syntax("list [<prefix>]", queries.ListFiles, "list files, all or by prefix",
        prefix=WORD, fixed={"start": b"", "limit": None, "with_details": False, "with_folders": False}),
    Syntax("page <count> [<from> [<prefix>]]", queries.ListFiles, "list some files, from a name on",
        limit=COUNT, start=WORD, prefix=WORD, fixed={"with_details": False, "with_folders": False}),
    Syntax("dump [<prefix>]", queries.Dump, "list files with their contents",
        prefix=WORD, fixed={"with_settings": False, "with_details": False}),
    Syntax("log [<from> [<to> [<prefix>]]]", queries.Log, "list changes, all or by version",
        first=VERSION, last=VERSION, prefix=WORD),
    Syntax("entry <version>", queries.ReadEntry, "show what a change wrote",
        version=VERSION),
    Syntax("watch [<after> [<prefix>]]", queries.Watch, "show changes as they are made",
        after=VERSION_OR_NOW, prefix=WORD, fixed={"with_content": True, "with_commits": False}),
    Syntax("follow-dated [<after> [<prefix>]]", queries.Watch,
        after=VERSION_OR_NOW, prefix=WORD, fixed={"with_content": False, "with_commits": False, "with_dates": True}),
    Syntax("follow [<after> [<prefix>]]", queries.Watch, "watch without the contents",
        after=VERSION_OR_NOW, prefix=WORD, fixed={"with_content": False, "with_commits": False}),
    Syntax("subscribe [<after> [<prefix>]]", queries.Watch, "watch whole transactions",
        after=VERSION_OR_NOW, prefix=WORD, fixed={"with_content": True, "with_commits": True}),
    Syntax("replicate [<after> [<prefix>]]", queries.Watch,
        after=VERSION_OR_NOW, prefix=WORD,
        fixed={"with_content": False, "with_commits": True, "with_amendments": True}),
    Syntax("track [<after> [<prefix>]]", queries.Watch, "subscribe without the contents",
        after=VERSION_OR_NOW, prefix=WORD, fixed={"with_content": False, "with_commits": True}),
    Syntax("unwatch", requests.Unwatch, "stop watching"),
    Syntax("progress", queries.GetProgress, "show how far a watch has come"),
    Syntax("client <name> [<keep>]", requests.Introduce, "say who makes your changes",
        name=CLIENT, keeps_access=BOOLEAN),
    Syntax("auth <user> <token>", queries.SignIn, "sign in",
        name=CLIENT, token=WORD),
    Syntax("users [<complete>]", queries.ListUsers, "list users and permissions", is_complete=SWITCH),
    Syntax("begin", requests.Begin, "make the next changes together"),
    Syntax("check <name> <version>", commands.Check, "only if the file has this version",
        name=NAME, if_version=VERSION_OR_ANY),
    Syntax("check-some <prefix>", commands.CheckPrefix, name=NAME, fixed={"has_files": True}),
    Syntax("check-none <prefix>", commands.CheckPrefix, name=NAME, fixed={"has_files": False}),
    Syntax("more <numbytes>", requests.More, content=NUMBYTES),
    Syntax("trailer <numbytes>", requests.Trailer, content=NUMBYTES, content_bytes_max=JSON_BYTES_MAX),
    Syntax("commit", requests.Commit, "make them now, all or none", once=True),
    Syntax("abort", requests.Abort, "forget them"),
    Syntax("status", queries.GetStatus, "show server and cluster as JSON", fixed={"with_directory": False}),
    Syntax("status-disk", queries.GetStatus, fixed={"with_directory": True}),
    Syntax("help", requests.Help, "show this text"),
    Syntax("quit", requests.Quit, "close the connection"),
    Syntax("stop", admin.Stop, "shut this server down"),

    Syntax("upload-begin <name> <upload>", commands.BeginUpload, name=NAME, upload=UPLOAD, once=True),
    Syntax("upload-part <name> <upload> <part> <numbytes>", commands.PutPart,
        name=NAME, upload=UPLOAD, number=PART, content=NUMBYTES, once=True),
    Syntax("upload-copy <name> <version> <first> <count> <target> <upload> <part>", commands.CopyPart,
        name=NAME, if_version=VERSION_OR_ANY, start=COUNT, length=COUNT, target=NAME, upload=UPLOAD, number=PART,
        once=True),
    Syntax("upload-complete <name> <upload> <revision> <numbytes>", commands.CompleteUpload,
        name=NAME, upload=UPLOAD, revision=REVISION, content=NUMBYTES, content_bytes_max=PIECE_BYTES, once=True),
    Syntax("upload-abort <name> <upload>", commands.AbortUpload, name=NAME, upload=UPLOAD, once=True),
    Syntax("uploads <count> [<prefix> [<from> [<upload>]]]", queries.ListUploads,
        limit=COUNT, prefix=WORD, start=WORD, after=UPLOAD),
    Syntax("parts <name> <upload> <count> [<part>]", queries.ListParts,
        name=NAME, upload=UPLOAD, limit=COUNT, after=PART),

    Syntax("keep <state> <microseconds> <versions> [<prefix>]", commands.SetRule,
        state=RULE_STATE, age_us=LIMIT_OR_SAME, versions=LIMIT_OR_SAME, name=NAME, defaults={"name": b""}, once=True),
    Syntax("set-net <microseconds>", commands.SetNet, age_us=PERIOD, once=True),
    Syntax("lifecycle <bucket> <numbytes> [<checksum>]", commands.SetLifecycle,
        name=NAME, content=NUMBYTES, if_checksum=VERSION, content_bytes_max=LIFECYCLE_BYTES_MAX, once=True,
        extension=Extension(commands.ReplaceLifecycle, _names_checksum)),
    Syntax("rules [<prefix>]", queries.ListRules, prefix=WORD, fixed={"with_protection": False}),
    Syntax("rules-and-locks [<prefix>]", queries.ListRules, prefix=WORD, fixed={"with_protection": True}),
    Syntax("preview-keep <state> <microseconds> <versions> [<prefix>]", queries.PreviewRule,
        state=RULE_STATE, age_us=LIMIT_OR_SAME, versions=LIMIT_OR_SAME, name=NAME, defaults={"name": b""}),
    Syntax("preview-undo <since> <since-is-date> <until> <until-is-date> <only-deletes> <author> [<name>]",
        queries.PreviewUndo, since=VERSION, since_is_date=BOOLEAN, until=VERSION, until_is_date=BOOLEAN,
        only_deletes=BOOLEAN, by=AUTHOR_OR_ALL, name=WORD, fixed={"is_strict": True}),
    Syntax("plan-undo <since> <since-is-date> <until> <until-is-date> <only-deletes> <author> <undoer> [<name>]",
        queries.PreviewUndo, since=VERSION, since_is_date=BOOLEAN, until=VERSION, until_is_date=BOOLEAN,
        only_deletes=BOOLEAN, by=AUTHOR_OR_ALL, undoer=AUTHOR_OR_ALL, name=WORD, fixed={"is_strict": False}),
    Syntax("changes <since> <since-is-date> <until> <until-is-date> <author> <first> <last> <unfiltered> [<name>]",
        queries.ListChanges, since=VERSION, since_is_date=BOOLEAN, until=VERSION, until_is_date=BOOLEAN,
        by=AUTHOR_OR_ALL, first=VERSION, last=VERSION, is_unfiltered=BOOLEAN, name=WORD),
    Syntax("instant <when> <is-date> [<is-prefix> [<name>]]", queries.FindInstant,
        when=WHEN, is_date=BOOLEAN, is_prefix=BOOLEAN, name=WORD),
    Syntax("past <at> <count> <folders> [<from> [<prefix>]]", queries.ListFiles,
        at=WHEN, limit=COUNT, with_folders=BOOLEAN, start=WORD, prefix=WORD,
        fixed={"with_details": True, "with_fates": True}),
    Syntax("version <name> <id> [<first> [<count>]]", queries.FindVersion,
        name=NAME, id=ID_OR_LATEST, start=COUNT, length=COUNT),
    Syntax("all-versions <count> [<folders> [<deleted> [<from> [<id> [<prefix>]]]]]", queries.ListAllVersions,
        limit=COUNT, with_folders=BOOLEAN, only_deleted=BOOLEAN, start=WORD, before=VERSION, prefix=WORD,
        fixed={"only_net": False}),
    Syntax("net-versions <count> [<from> [<id> [<prefix>]]]", queries.ListAllVersions,
        limit=COUNT, start=WORD, before=VERSION, prefix=WORD, fixed={"only_net": True}),
    Syntax("revert <name> <version>", commands.Revert, "bring back a kept version",
        name=NAME, version=VERSION, once=True),
    Syntax("revert-all <at> [<prefix>]", commands.RevertAll, "make a folder what it was then",
        at=VERSION, name=NAME, defaults={"name": b""}, once=True),
    Syntax("copy-version <name> <version> <target>", commands.CopyVersion,
        name=NAME, version=VERSION, target=NAME, once=True),
    Syntax("mark-deleted <name>", commands.MarkDeleted, name=NAME, once=True),
    Syntax("delete-version <name> <id>", commands.DeleteVersion, name=NAME, id=VERSION, once=True),
    Syntax("purge <version> <is-prefix> [<name>]", commands.Purge,
        version=VERSION_OR_ANY, is_prefix=BOOLEAN, name=NAME, defaults={"name": b""}, once=True),

    Syntax("lock-rule <microseconds> [<prefix>]", commands.LockRule,
        age_us=PERIOD, name=NAME, defaults={"name": b""}, once=True),
    Syntax("object-lock <bucket> <mode> <days> [<in-years>]", commands.SetObjectLock,
        name=NAME, mode=RETENTION_MODE, days=PERIOD, is_in_years=BOOLEAN, once=True),
    Syntax("protect <name> <mode> <date> <is-held>", commands.ProtectNew,
        name=NAME, mode=RETENTION_MODE, until_us=DATE, is_held=BOOLEAN),
    Syntax("retain <name> <id> <mode> <date> [<bypass>]", commands.SetRetention,
        name=NAME, id=VERSION, mode=RETENTION_MODE, until_us=DATE, bypasses=BOOLEAN, once=True),
    Syntax("legal-hold <name> <id> <is-held>", commands.SetLegalHold,
        name=NAME, id=VERSION, is_held=BOOLEAN, once=True),
    Syntax("delete-governed <name> <id>", commands.DeleteGovernedVersion, name=NAME, id=VERSION, once=True),
    Syntax("unlock-versions [<prefix>]", commands.Unlock, name=NAME, defaults={"name": b""}, once=True),

    Syntax("bucket <bucket>", queries.GetBucket, name=NAME, fixed={"is_for_gateway": False}),
    Syntax("get-bucket <bucket>", queries.GetBucket, name=NAME, fixed={"is_for_gateway": True}),
    Syntax("set-bucket <bucket> <checksum> <numbytes>", commands.SetBucket,
        name=NAME, if_checksum=VERSION_OR_ANY, content=NUMBYTES, content_bytes_max=BUCKET_SETTINGS_BYTES_MAX,
        once=True),
    Syntax("tag <name> <version> <numbytes>", commands.SetTags,
        name=NAME, version=VERSION_OR_ANY, content=NUMBYTES, content_bytes_max=PIECE_BYTES, once=True),
    Syntax("check-tags <name> <version> <checksum>", commands.CheckTags, name=NAME, version=VERSION, checksum=VERSION),

    Syntax("set-attributes <name>", commands.SetAttributes, name=NAME, once=True),
    Syntax("check-identity <name> <identity>", commands.CheckIdentity, name=NAME, identity=IDENTITY),
    Syntax("find <identity>", queries.FindFile, identity=IDENTITY),
    Syntax("lease <lease> <seconds> <is-new> [<prefix>]", commands.SetLease,
        lease=LEASE, seconds=SECONDS, is_new=BOOLEAN, name=NAME, defaults={"name": b""}, once=True),
    Syntax("resume-lease <lease> <seconds> <former> <version> [<prefix>]", commands.ResumeLease,
        lease=LEASE, seconds=SECONDS, former=LEASE, version=VERSION, name=NAME, defaults={"name": b""}, once=True),
    Syntax("check-lease <lease>", commands.CheckLease, lease=LEASE),
    Syntax("check-unlocked <name>", commands.CheckUnlocked, name=NAME),
    Syntax("set-locks <name> <identity> <lease> <numbytes>", commands.SetLocks,
        name=NAME, identity=IDENTITY, lease=LEASE, content=NUMBYTES, content_bytes_max=SPANS_BYTES_MAX, once=True),
    Syntax("locks <lease> <identity>", queries.ListLocks, lease=LEASE, identity=IDENTITY),

    Syntax("salvage-all [<origins> [<keys> [<numbytes>]]]", queries.Dump,
        dump_format=DUMP_FORMAT, with_keys=SWITCH, known=NUMBYTES, content_bytes_max=queries.KNOWN_BYTES_MAX,
        fixed={"prefix": b"", "with_settings": True, "with_details": True, "skips_lost": True}),
    Syntax("backup-settings <origins>", queries.Dump, dump_format=DUMP_FORMAT,
        fixed={"prefix": b"", "with_settings": True, "only_settings": True}),
    Syntax("import-version <name> <version> <details> <numbytes> [<origin>]", commands.ImportVersion,
        name=NAME, version=VERSION, details=WORD, content=NUMBYTES, origin=WORD, flags=True,
        extension=Extension(commands.ImportVersionWithOrigin, _names_origin)),
    Syntax("digests [<version> [<prefix>]]", queries.Dump,
        version=VERSION, prefix=WORD, fixed={"with_details": True, "skips_lost": True, "with_digests": True}),
    Syntax("export [<prefix>]", queries.Dump, prefix=WORD, fixed={"with_settings": False, "with_details": True}),
    Syntax("import <backup> <version>", commands.BeginImport, name=NAME, last_version=VERSION),
    Syntax("import-file <name> <version> <numbytes> [<exptime> [<origin>]]", commands.ImportFile,
        name=NAME, version=VERSION, content=NUMBYTES, exptime=EXPTIME, origin=WORD, flags=True,
        extension=Extension(commands.ImportFileWithOrigin, _names_origin)),
    Syntax("import-end <backup> <numbytes>", commands.EndImport,
        name=NAME, content=NUMBYTES, content_bytes_max=ALL_SETTINGS_BYTES_MAX),
    Syntax("check-unchanged <prefix> <version> <count>", commands.CheckUnchanged,
        name=NAME, version=VERSION, count=COUNT),
    Syntax("note-backup", commands.NoteBackup, once=True),
    Syntax("note-standby <address> <id> <version> <clock> <date> [<prefix>]", commands.NoteStandby,
        address=WORD, cluster_id=WORD, version=VERSION, clock_us=DATE, date_us=DATE, name=STORED_PREFIX,
        defaults={"name": b""}, once=True),
    Syntax("retire-standby <address> [<prefix>]", commands.RetireStandby,
        address=WORD, name=STORED_PREFIX, defaults={"name": b""}, once=True),
    Syntax("webhook <key> <prefix>", queries.FindWebhook, key=WORD, prefix=WORD),
    Syntax("set-webhook <key> <epoch> <version> <if-missing> <prefix>", commands.SetWebhook,
        key=WORD, epoch=VERSION, version=VERSION, only_if_missing=BOOLEAN, name=NAME, once=True),
    Syntax("note-webhook <key> <epoch> <reporter> <version> <lag> <prefix>", commands.NoteWebhook,
        key=WORD, epoch=VERSION, reporter=VERSION, version=VERSION, lag_us=DATE, name=STORED_PREFIX, once=True),
    Syntax("retire-webhook <id> [<prefix>]", commands.RetireWebhook,
        id=WORD, name=STORED_PREFIX, defaults={"name": b""}, once=True),
    Syntax("copy-records <with-changes> [<prefix>]", queries.ListCopyRecords, with_changes=BOOLEAN, prefix=WORD),
    Syntax("track-changes [<prefix>]", commands.TrackChanges,
        name=STORED_PREFIX, defaults={"name": b""}, once=True),
    Syntax("accept-changes <id> <tick> [<prefix>]", commands.AcceptChanges,
        source_id=WORD, tick=VERSION, name=STORED_PREFIX, defaults={"name": b""}, once=True),
    Syntax("copy-step <id> <is-forced> <count> <version> <tick> <name> <newest> <date> [<prefix>]", commands.CopyStep,
        source_id=WORD, is_forced=BOOLEAN, transactions=COUNT, version=VERSION, tick=VERSION,
        newest_name=NAME, newest_version=VERSION, newest_modified_us=DATE, name=STORED_PREFIX,
        defaults={"name": b""}),
    Syntax("add-user <name> <numbytes>", commands.SetUser,
        name=NEW_USER, content=NUMBYTES, fixed={"exists": False}, content_bytes_max=SETTINGS_BYTES_MAX, once=True),
    Syntax("change-user <name> <numbytes>", commands.SetUser,
        name=CLIENT, content=NUMBYTES, fixed={"exists": True}, content_bytes_max=SETTINGS_BYTES_MAX, once=True),
    Syntax("add-user-until <name> <date> <is-relative> <numbytes>", commands.SetUserWithExpiry,
        name=NEW_USER, expiry_us=DATE, is_relative=BOOLEAN, content=NUMBYTES, fixed={"exists": False},
        content_bytes_max=SETTINGS_BYTES_MAX, once=True),
    Syntax("change-user-until <name> <date> <is-relative> <numbytes>", commands.SetUserWithExpiry,
        name=CLIENT, expiry_us=DATE, is_relative=BOOLEAN, content=NUMBYTES, fixed={"exists": True},
        content_bytes_max=SETTINGS_BYTES_MAX, once=True),
    Syntax("grant <name> <is-removal> <numbytes>", commands.Grant,
        name=CLIENT, is_removal=BOOLEAN, content=NUMBYTES, content_bytes_max=SETTINGS_BYTES_MAX, once=True),
    Syntax("remove-user <name>", commands.RemoveUser, name=USER_OR_ALL, once=True),
    Syntax("set-key <name> <numbytes>", commands.SetKey,
        name=CLIENT, content=NUMBYTES, content_bytes_max=KEY_BYTES_MAX, once=True),
    Syntax("add-key <name> <numbytes>", commands.AddKey,
        name=CLIENT, content=NUMBYTES, content_bytes_max=KEY_BYTES_MAX, once=True),
    Syntax("replace-secret <name> <is-key> <exptime> <numbytes>", commands.ReplaceSecret,
        name=CLIENT, is_key=BOOLEAN, keep_seconds=EXPTIME, content=NUMBYTES, content_bytes_max=OLD_SECRET_BYTES_MAX,
        once=True),
    Syntax("revoke-secrets <name>", commands.RevokeSecrets, name=USER_OR_ALL, once=True),
    Syntax("share <name> <seconds> <endpoint>", queries.Share, name=NAME, seconds=SECONDS, endpoint=WORD),
    Syntax("may-write <name> [<is-prefix>]", queries.MayWrite, name=NAME, is_prefix=SWITCH),
    Syntax("locate <name> <first> <count> <version>", queries.Locate,
        name=NAME, start=COUNT, length=COUNT, version=VERSION),
    Syntax("keep-receipt", commands.KeepReceipt, once=True),
    Syntax("get-key <name>", queries.GetKey, name=CLIENT),
    Syntax("act-as <name> <credential>", requests.ActAs, name=CLIENT, credential=VERSION, fixed={"is_counted": True}),
    Syntax("continue-as <name> <credential>", requests.ActAs,
        name=CLIENT, credential=VERSION, fixed={"is_counted": False}),
    Syntax("wrong-signature <name> <address>", requests.ReportSignature, name=CLIENT, address=CLIENT),
    Syntax("rights", queries.GetRights),
    Syntax("secrets", queries.ListSecrets),
    Syntax("check-secret <name> <token>", queries.CheckSecret, name=CLIENT, secret=WORD),
    Syntax("quotas", queries.ListQuotas),
    Syntax("set-quota <bytes> <files> [<prefix>]", commands.SetQuota,
        bytes_max=QUOTA_LIMIT, files_max=QUOTA_LIMIT, name=QUOTA_PREFIX, defaults={"name": b""}, once=True),
    Syntax("set-domain <numbytes>", commands.SetDomain,
        content=NUMBYTES, content_bytes_max=DOMAIN_BYTES_MAX, once=True),
    Syntax("remove-domain <name>", commands.RemoveDomain, name=NAME, once=True),
    Syntax("members <index> <numbytes>", admin.ChangeMembers,
        members_index=VERSION, document=NUMBYTES, content_bytes_max=PIECE_BYTES),
    Syntax("invite <seconds>", admin.Invite, seconds=SECONDS),
    Syntax("revoke-invitations", commands.RevokeInvitations, once=True),
    Syntax("restrict-members <is-restricted>", commands.RestrictMembers, is_restricted=BOOLEAN, once=True),
    Syntax("join <ticket> <numbytes>", admin.Join, ticket=WORD, document=NUMBYTES, content_bytes_max=_JOIN_BYTES_MAX),
    Syntax("top", admin.Top),
    Syntax("relay <id> <numbytes>", requests.Relay,
        server_id=SERVER_ID, request=NUMBYTES, content_bytes_max=PIECE_BYTES),
    Syntax("leader <id>", admin.MoveLeader, server_id=SERVER_ID),
    Syntax("checkpoint <name>", commands.Checkpoint, name=CLIENT),
    Syntax("compare <name> <digest>", admin.Compare, name=CLIENT, digest=WORD),
)}
# fmt: on


EVERYDAY: Final = (b"read", b"write", b"cas", b"delete", b"append", b"touch", b"stat", b"list", b"help", b"quit")
"""The requests that people see first."""


def find_syntax(words: list[bytes], *, accepts_keys: bool = False) -> tuple[tuple[str, ...], Syntax]:
    """Return the prefix of a line, which may be empty, and the syntax for the rest. Raises LineError."""
    if syntax := GRAMMAR.get(words[0]):
        return (), syntax
    word = words[0].lower().removeprefix(_BYTE_ORDER_MARK)
    if word == b"once":
        return ONCE_PREFIX, _find_syntax_after_once(words)
    if word == b"keyed" and accepts_keys:
        return KEYED_PREFIX, _find_syntax_after_once(words)
    if word == b"flags" and len(words) > 2:
        syntax = GRAMMAR.get(words[2])
        if syntax is not None and syntax.flags:
            return FLAGS_PREFIX, syntax
    if len(words) == 3 and words[2].startswith(b"HTTP/"):
        why = "this port doesn't speak HTTP; the HTTP port is 100 higher, unless configured otherwise"
        raise LineError(why, is_end_unknown=True)
    if syntax := GRAMMAR.get(word):
        return (), syntax
    if words[0].startswith(TLS_HANDSHAKE):
        raise LineError("this port doesn't speak TLS, nor https", is_end_unknown=True)
    why = Reason.UNKNOWN_REQUEST.text("try read, write, cas, delete, help or quit")
    raise LineError(why, Reason.UNKNOWN_REQUEST, is_end_unknown=_may_announce_content(words[-1]) is not None)


def _find_syntax_after_once(words: list[bytes]) -> Syntax:
    if len(words) <= len(ONCE_PREFIX):
        raise LineError("a field is missing; usage: once <client> <number> <change>")
    syntax = GRAMMAR.get(words[len(ONCE_PREFIX)].lower())
    if syntax is None or not syntax.once:
        changes = ", ".join(word.decode() for word, each in GRAMMAR.items() if each.once)
        why = Reason.NOT_A_CHANGE.text(changes)
        raise LineError(why, Reason.NOT_A_CHANGE, is_end_unknown=_may_announce_content(words[-1]) is not None)
    return syntax
