"""Turns requests into bytes of the line protocol, without the product's grammar."""

from __future__ import annotations

import json
from typing import assert_never

from fileserver.model.commands import (
    ANY_VERSION,
    DECLARATIONS,
    KEEP_EXPTIME,
    AddToCounter,
    Append,
    BeginUpload,
    Cas,
    Check,
    CheckIdentity,
    CheckLease,
    CheckPrefix,
    CheckTags,
    CheckUnchanged,
    CheckUnlocked,
    CompleteUpload,
    Copy,
    CopyStep,
    CopyVersion,
    Delete,
    DeleteAll,
    KeepReceipt,
    KeyedId,
    MarkDeleted,
    Patch,
    ProtectNew,
    PutPart,
    Rename,
    RenameAll,
    Revert,
    SetAttributes,
    Touch,
    TouchVersion,
    TransactionCommand,
    Truncate,
    Write,
)
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import Attributes, flags_of
from fileserver.model.keeping.kept import At
from fileserver.model.queries import Info, ListFiles, Log, Read, ReadEntry, ReadRange, Stat
from fileserver.model.values import replace
from lab.simulation.checks.requests import Operation, Request, attributes_in, bytes_in


def encode(request: Request) -> bytes:
    """Encode a request."""
    once = b"" if request.once is None else b"once %b %d " % (request.once.client, request.once.number)
    return _encode(request.operation, once) + b"\r\n"


def encode_keyed(change: Operation | KeepReceipt, identity: KeyedId) -> bytes:
    """Encode a change with an idempotency key, which only a gateway may send."""
    prefix = b"keyed %b %b " % (identity.client, identity.note)
    if isinstance(change, KeepReceipt):
        return prefix + b"keep-receipt\r\n"
    return _encode(change, prefix) + b"\r\n"


def is_put(commands: tuple[TransactionCommand, ...]) -> bool:
    """Return whether a transaction is sent as the one request ``put-object``."""
    match commands:
        case CheckPrefix(bucket, has_files=True), Write(name):
            return bucket.endswith(b"/") and bucket.count(b"/") == 1 and name.startswith(bucket)
    return False


def queued_requests(commands: tuple[TransactionCommand, ...]) -> list[bytes]:
    """Encode the requests of a transaction."""
    return [request for command in commands for request in _queued(command)]


def _queued(command: TransactionCommand) -> list[bytes]:
    """Send half of the content as if its size, if that is large, and its first attribute weren't known before it."""
    content = bytes_in(command)
    attributes = attributes_in(command)
    later = []
    if len(content) % 2 == 0:
        if len(content) > PIECE_BYTES:
            start = content[-1] * len(content) // 256
            command = replace(command, content=content[:start])
            later.append(b"more %d\r\n%b" % (len(content) - start, content[start:]))
        if attributes and isinstance(command, Write | Cas):
            command = replace(command, attributes=attributes[1:])
            later.append(_with_json(b"trailer", attributes[:1]))
    return [_encode(command), *later]


def _with_json(word: bytes, attributes: Attributes) -> bytes:
    encoded = json.dumps(dict(attributes)).encode()
    return b"%b %d\r\n%b" % (word, len(encoded), encoded)


def _encode(what: Operation, once: bytes = b"") -> bytes:
    if isinstance(what, tuple) and is_put(what):
        write = what[1]
        content = bytes_in(*what)
        assert isinstance(write, Write), "a put has a write"
        exptime = b" %d" % write.exptime if write.exptime else b""
        put = b"%bput-object %b %d%b\r\n%b" % (once, write.name, len(content), exptime, content)
        return b"%b\r\n%b" % (_with_json(b"attributes", write.attributes), put) if write.attributes else put
    if isinstance(what, (Write, Cas, Copy, Patch)) and (
        attributes_in(what) or not getattr(what, "keeps_attributes", True)
    ):
        return b"%b\r\n%b" % (_with_json(b"attributes", attributes_in(what)), _encode_request(what, once))
    return _encode_request(what, once)


def _exptime_of(command: Write | Cas | Append) -> bytes:
    if command.exptime != KEEP_EXPTIME:
        return b" %d" % command.exptime
    return b"" if isinstance(command, Append) else b" keep"


def _encode_request(what: Operation, once: bytes) -> bytes:  # noqa: C901 - one case for each request
    match what:
        case tuple():
            return b"\r\n".join((b"begin", *queued_requests(what), once + b"commit"))
        case Write() | Cas() | Append():
            content = bytes_in(what)
            flags = flags_of(getattr(what, "attributes", ()))
            start = once + (b"flags %d " % flags if flags else b"") + DECLARATIONS[type(what)].title.encode()
            version = b" %d" % what.if_version if isinstance(what, Cas) else b""
            return b"%b %b%b %d%b\r\n%b" % (start, what.name, version, len(content), _exptime_of(what), content)
        case Patch():
            return b"%bpatch %b %d %d\r\n%b" % (once, what.name, what.offset, len(bytes_in(what)), bytes_in(what))
        case Truncate():
            return b"%btruncate %b %d" % (once, what.name, what.size)
        case Delete() | Check():
            version = b"" if what.if_version == ANY_VERSION else b" %d" % what.if_version
            return b"%b%b %b%b" % (once, type(what).__name__.lower().encode(), what.name, version)
        case CheckPrefix():
            return b"check-%b %b" % (b"some" if what.has_files else b"none", what.name)
        case CheckUnchanged():
            return b"check-unchanged %b %d %d" % (what.name, what.version, what.count)
        case CheckTags():
            return b"check-tags %b %d %d" % (what.name, what.version, what.checksum)
        case CheckIdentity():
            return b"check-identity %b %d" % (what.name, what.identity)
        case ProtectNew():
            return b"protect %b %d %d %d" % (what.name, what.mode, what.until_us, what.is_held)
        case CheckUnlocked():
            return b"check-unlocked %b" % what.name
        case SetAttributes():
            return b"%b\r\n%bset-attributes %b" % (_with_json(b"attributes", what.attributes), once, what.name)
        case AddToCounter():
            return b"%bincr %b %d %d" % (once, what.name, what.amount, what.exptime)
        case TouchVersion():
            return b"%btouch %b %d %d" % (once, what.name, what.exptime, what.if_version)
        case Touch():
            return b"%btouch %b %d" % (once, what.name, what.exptime)
        case RenameAll(merges=False):
            return b"%brename-all-new %b %b" % (once, what.name, what.target)
        case Copy() | Rename() | RenameAll():
            return b"%b%b %b %b" % (once, DECLARATIONS[type(what)].title.encode(), what.name, what.target)
        case DeleteAll():
            return b"%bdelete-all %b" % (once, what.name)
        case BeginUpload():
            return b"%bupload-begin %b %b" % (once, what.name, what.upload)
        case PutPart():
            fields = once, what.name, what.upload, what.number, len(bytes_in(what)), bytes_in(what)
            return b"%bupload-part %b %b %d %d\r\n%b" % fields
        case CompleteUpload():
            fields = once, what.name, what.upload, what.revision, len(bytes_in(what)), bytes_in(what)
            return b"%bupload-complete %b %b %d %d\r\n%b" % fields
        case Revert() | CopyVersion() | MarkDeleted() | CheckLease() | CopyStep():
            raise AssertionError(f"only the keeping client and mounts send {what}, and they need no encoder")
        case Read():
            assert not isinstance(what.version, At), "only the keeping client asks for instants"
            return b"read %b" % what.name + (b" %d" % what.version if what.version else b"")
        case ReadRange():
            return b"range %b %d %d" % (what.name, what.start, what.length)
        case Stat() | Info():
            return b"%b %b" % (type(what).__name__.lower().encode(), what.name)
        case ListFiles():
            return b"%b %b" % (b"dir" if what.with_folders else b"list", what.prefix)
        case Log():
            return b"log %d %d %b" % (what.first, what.last, what.prefix)
        case ReadEntry():
            return b"entry %d" % what.version
        case _:
            assert_never(what)
