"""A client that changes tags and the settings of buckets, and then reads as a stranger does through the gateway."""

from __future__ import annotations

import json
import zlib
from collections.abc import Callable
from functools import partial

from lab.replies import Reply
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.model_state import Moment
from lab.simulation.checks.requests import unescaped
from lab.simulation.checks.writing import TAGS
from lab.simulation.clients.keeping_client import KeepingClient
from lab.simulation.clients.line_client import described
from lab.simulation.clients.scripted_client import Script
from lab.simulation.cluster.server import STRANGER, AnyConnection, SimulatedServer

WEIGHTS = {"set-bucket": 2, "tag": 2, "get-bucket": 1, "info": 4, "list": 2, "earlier": 2}
_AS_STRANGER = b"act-as %b %d\r\n" % (STRANGER.name, STRANGER.credential)


class PublishingClient(KeepingClient):
    """Sends one request at a time, and compares each reply with the model."""

    def _open(self, server: SimulatedServer, take: Callable[[bytes], None]) -> AnyConnection:
        return server.connect(take, is_relayed=True)

    def _script(self) -> Script[None]:
        rng = self._rng
        model = self._model
        name = self._any_name()
        bucket = name.partition(b"/")[0] + b"/"
        prefix = rng.choice((bucket, bucket, (name if b"/" in name else bucket)[: len(bucket) + 1]))
        prefix = prefix if prefix.isascii() and b"%" not in prefix else bucket
        kind = rng.choices([*WEIGHTS], [*WEIGHTS.values()])[0]
        if kind == "set-bucket":
            checksum = rng.choice((b"*", b"%d" % zlib.crc32(model.buckets.get(bucket, b""))))
            if self._environment.load.corner_cases and rng.random() < 0.2:
                checksum = b"1"
            yield from self._change(
                [_with_content(b"set-bucket %b %b" % (bucket, checksum), self._any_settings(prefix, name))]
            )
        elif kind == "tag":
            version = rng.choice((b"*", b"%d" % self._any_version(name)))
            yield from self._change([_with_content(b"tag %b %b" % (name, version), rng.choice((b"", b"a=1", b"b=2")))])
        elif kind == "get-bucket":
            yield from self._as_stranger(b"get-bucket " + bucket, partial(_are_settings, bucket))
        elif kind == "list":
            yield from self._as_stranger(b"list " + prefix, partial(_is_listing, model, prefix))
        elif kind == "info":
            yield from self._as_stranger(b"info " + name, partial(_is_description, model, name))
        else:
            number = self._any_version(name)
            yield from self._as_stranger(b"read %b %d" % (name, number), partial(_hides_past, model, name, number))

    def _any_settings(self, prefix: bytes, name: bytes) -> bytes:
        """Return settings in the form in which servers keep them."""
        public = [[level, prefix.decode()] for level in ("get", "list") if self._rng.random() < 0.6]
        values = {"documents": {"policy": str(self._count)}, "public": public}
        can_open_file = name.isascii() and b"/" in name
        if can_open_file and self._count % 2:
            values["public_files"] = [prefix.decode(), name.decode()]
        return json.dumps(values, separators=(",", ":")).encode() if public else b""

    def _as_stranger(self, request: bytes, is_true: Callable[[Reply, Moment], bool]) -> Script[None]:
        yield from self._query(_AS_STRANGER + request, is_true, replies=2)
        self._disconnect()


def _with_content(line: bytes, content: bytes) -> bytes:
    return b"%b %d\r\n%b" % (line, len(content), content)


def _may(level: str, name: bytes, moment: Moment) -> bool:
    buckets = [json.loads(text) for text in moment.buckets.values()]
    if level == "get" and any(name == each.encode() for own in buckets for each in own.get("public_files", ())):
        return True
    public = [each for own in buckets for each in own["public"]]
    return not moment.has_users or any(own == level and name.startswith(prefix.encode()) for own, prefix in public)


def _are_settings(bucket: bytes, reply: Reply, moment: Moment) -> bool:
    return reply.word == b"BUCKET" and reply.content == moment.buckets.get(bucket, b"")


def _is_listing(model: FilesModel, prefix: bytes, reply: Reply, moment: Moment) -> bool:
    if not _may("list", prefix, moment):
        return reply.word == b"ERR_DENIED"
    versions = {name: model.state_at(name, moment.index).version for name in model.past if name.startswith(prefix)}
    expected = [[name, b"%d" % versions[name]] for name in sorted(versions, key=unescaped) if versions[name]]
    return reply.word == b"LIST" and [line.split()[:2] for line in reply.content.splitlines()] == expected


def _is_description(model: FilesModel, name: bytes, reply: Reply, moment: Moment) -> bool:
    file = model.state_at(name, moment.index)
    if not _may("get", name, moment):
        return reply.word == b"ERR_DENIED"
    if reply.word != b"INFO":
        return reply.word == b"ERR_FILE_NOT_FOUND" and not file.version
    shown = described(reply.content)
    attributes = tuple(pair for pair in file.attributes if pair[0] != TAGS or not moment.has_users)
    return (shown.version, shown.attributes) == (file.version, attributes)


def _hides_past(model: FilesModel, name: bytes, version: int, reply: Reply, moment: Moment) -> bool:
    """Return whether only a current version was shown. Other clients check what those with permissions get."""
    file = model.state_at(name, moment.index)
    if not moment.has_users:
        return reply.word != b"ERR_DENIED"
    is_public = _may("get", name, moment) and file.version == version
    return reply.word == b"CONTENTS" and reply.content == file.content if is_public else reply.word == b"ERR_DENIED"
