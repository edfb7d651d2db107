"""A client that changes rules, brings back and removes kept versions, and reads the past of the others' files."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial

import attrs

from fileserver.model.commands import RequestId
from fileserver.model.errors import Reason
from fileserver.model.events import EventKind
from fileserver.model.keeping.kept import RuleState, VersionKind
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle, lifecycle_checksum
from lab.replies import Reply
from lab.simulation.checks.consistency import Listed
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.model_state import Moment
from lab.simulation.checks.requests import Violation, unescaped
from lab.simulation.checks.writing import TAGS
from lab.simulation.clients.line_client import described, gives_reason
from lab.simulation.clients.request_source import FOLDERS
from lab.simulation.clients.scripted_client import Script, ScriptedClient
from lab.simulation.clients.uploading_client import tells
from lab.simulation.cluster.server import AS_OPERATOR

CHANGED = (b"file-", b"own-")
"""The files that it may change. If names are shared, the lock, the mounts and memcached's keys are among them."""
CONTESTED = 0.4
"""The fraction of its requests for the lock, its queue and the mounted files."""
REVERTED = 0.15
"""How often it then reverts a folder, or makes the rule that this needs. Otherwise few reverts would succeed."""
RULE_PREFIXES = (b"", b"file-", b"file-", b"file-0", b"file-1", b"file-1/", b"own-")
AGES_US = (b"*", b"0", b"0", b"300000", b"4000000")
COUNTS = (b"*", b"0", b"0", b"1", b"3")
WEIGHTS = {
    "keep": 3,
    "lifecycle": 1,
    "purge": 1,
    "revert": 2,
    "revert-all": 2,
    "together": 1,
    "copy-version": 1,
    "mark-deleted": 1,
    "delete-version": 2,
    "read": 4,
    "past": 6,
    "versions": 2,
}


class KeepingClient(ScriptedClient):
    """Sends one request at a time, and compares each reply with the model."""

    _count = 0

    @property
    def _model(self) -> FilesModel:
        return self._environment.consistency.model

    def _script(self) -> Script[None]:
        rng = self._rng
        name = self._any_name()
        prefix = self._any_prefix()
        at = self._any_instant()
        kind = rng.choices([*WEIGHTS], [*WEIGHTS.values()])[0] if self._model.kept.rules else "keep"
        if self._environment.load.contested and rng.random() < REVERTED:
            if self._model.kept.unknown(prefix, is_prefix=True) is None:
                yield from self._change([b"keep %d 0 0 %b" % (RuleState.KEEPING, prefix)])
                return
            kind = "revert-all"
        if kind == "read":
            yield from self._query(b"read %b @%d" % (name, at), partial(_is_file, self._model, name, at))
        elif kind == "past" and at % 2:
            request = b"past ~%d 100000 0 %b %b" % (at, prefix, prefix)
            yield from self._query(request, partial(_is_known_part, self._model, prefix, at))
        elif kind == "past":
            with_folders = rng.random() < 0.3
            request = b"past %d 100000 %d %b %b" % (at, with_folders, prefix, prefix)
            yield from self._query(request, partial(_is_listing, self._model, prefix, at, with_folders))
        elif kind == "versions":
            yield from self._query(b"versions " + name, partial(_are_versions, self._model, name))
        else:
            yield from self._change(self._any_change(kind, name, prefix, at))
            if kind == "lifecycle" and self._environment.load.corner_cases:  # The leader is still applying the first.
                yield from self._change(self._any_change(kind, name, prefix, at))

    def _any_lifecycle(self, name: bytes) -> bytes:
        """Return a request for a file's bucket. Some have a condition, which fails if another keeper comes first."""
        rng = self._rng
        bucket = name.partition(b"/")[0] + b"/"
        soon_us = self._environment.wall_clocks.true_us() + rng.randint(-8_000_000, 2_000_000)
        by_days = LifecycleRule("days", days=30)
        by_date = LifecycleRule("date", date_us=soon_us)
        # A rule would delete the markers of directories before their files.
        due = [] if self._is_mounted(name) else [by_date]
        rules = encode_lifecycle(rng.choice(([], [by_days], [by_days], [by_days, *due])))
        condition = b""
        if soon_us % 2:
            condition = b" %d" % lifecycle_checksum(self._model.lifecycles.get(bucket, ()))
        return b"lifecycle %b %d%b\r\n%b" % (bucket, len(rules), condition, rules)

    def _any_change(self, kind: str, name: bytes, prefix: bytes, at: int) -> list[bytes]:
        """Return one request, or those of a transaction."""
        rng = self._rng
        version = b"%b %d" % (name, self._any_version(name))
        load = self._environment.load
        match kind:
            case "keep":
                state = rng.choices((RuleState.KEEPING, RuleState.ENDED, RuleState.SUSPENDED), (5, 3, 1))[0]
                return [b"keep %d " % state + b" ".join(map(rng.choice, (AGES_US, COUNTS, RULE_PREFIXES)))]
            case "lifecycle":
                return [self._any_lifecycle(name)]
            case "purge":
                one = b"%d 0 %b" % (self._any_version(name), name)
                return [b"purge " + rng.choice((one, one, b"* 0 " + name, b"* 1 " + prefix, b"* 1"))]
            # Servers see no equality in large content of different blobs, so the model can't know what they revert.
            case "revert-all" if self._is_mounted(prefix) or not (load.big or load.medium):
                return [b"revert-all %d %b" % (at, prefix)]
            case "together" if load.contested and not self._environment.options.old_servers and rng.random() < 0.5:
                return [b"check-unlocked " + name, b"revert " + version]
            case "together":
                other = self._any_name()
                first = rng.choice((b"delete " + other, b"revert %b %d" % (other, self._any_version(other))))
                return [first, rng.choice((b"revert " + version, b"mark-deleted " + other))]
            case "copy-version":
                target = self._any_name()
                fits = self._is_mounted(name) or not self._is_mounted(target)
                return [b"copy-version %b %b" % (version, target if fits else name)]
            case "mark-deleted":
                return [b"mark-deleted " + name]
            case "delete-version":
                return [b"delete-version " + version]
        return [b"revert " + version]

    def _any_name(self) -> bytes:
        rng = self._rng
        load = self._environment.load
        past = self._model.past
        queue = load.names.lock + b"."
        if load.contested and rng.random() < CONTESTED:
            return rng.choice([*load.contested, *[it for it in past if it.startswith(queue)][-1:]])
        others = [it for it in past if it.startswith(CHANGED) and not it.startswith((queue, load.names.mounted))]
        return rng.choice(others or [b"file-0"])

    def _is_mounted(self, name: bytes) -> bool:
        return name.startswith(self._environment.load.names.mounted)

    def _any_prefix(self) -> bytes:
        top = (name := self._any_name()).partition(b"/")[0]
        if self._is_mounted(name):  # The past of a part of the tree might not fit the rest.
            return self._rng.choice((b"file-", top + b"/", name))
        return self._rng.choice((*CHANGED, b"file-", top, top + self._rng.choice(FOLDERS)))

    def _any_instant(self) -> int:
        return max(self._model.version + 1 - int(self._rng.expovariate(1 / 8)), 0)

    def _any_version(self, name: bytes) -> int:
        rng = self._rng
        entries = self._model.kept.of(name)
        if entries and rng.random() < 0.9:
            entry = entries[-1] if rng.random() < 0.3 else rng.choice(entries)
            return rng.choice((entry.id, entry.version))
        return self._model.state_at(name, self._environment.consistency.applied_index).version or 1

    def _change(self, requests: list[bytes]) -> Script[None]:
        environment = self._environment
        cluster = self._environment.cluster
        self._count += 1
        once = RequestId(b"%b/%d" % (self._name.encode(), self._count), 1)
        numbered = b"once %b 1 " % once.client
        lines = [b"begin", *requests, numbered + b"commit"] if len(requests) > 1 else [numbered + requests[0]]
        if self._rng.random() < 0.8:
            lines.insert(0, AS_OPERATOR.rstrip())
        else:
            self._disconnect()  # The client becomes anyone, who may write but not destroy.
        reply = yield from self._ask(b"".join(line + b"\r\n" for line in lines), len(lines))
        if reply is None or cluster is not environment.cluster:
            return
        applied = environment.consistency.scripted_changes.get(once)
        if applied is None:
            if any(gives_reason(reply, each) for each in (Reason.UPGRADING, Reason.UNRELEASED)):
                return  # A server that is cut off may have missed the upgrade.
            raise Violation(f"{reply.line!r} for {requests}, which isn't in the log")
        if not tells(reply, applied.result):
            raise Violation(f"{reply.line!r} for {requests}, but the log has {applied}")
        environment.events[requests[-1].split()[0].decode()] += isinstance(applied.result, int)
        environment.consistency.saw_index(applied.index)

    def _query(self, request: bytes, is_true: Callable[[Reply, Moment], bool], replies: int = 1) -> Script[None]:
        consistency = self._environment.consistency
        cluster = self._environment.cluster
        known_index = consistency.known_index
        reply = yield from self._ask(request + b"\r\n", replies)
        if reply is None or cluster is not self._environment.cluster:
            return
        for moment in self._model.moments_since(known_index):
            if is_true(reply, moment):
                consistency.saw_index(moment.index)
                return
        raise Violation(f"not true at any index since {known_index}: {reply!r:.1000} for {request!r}")


def _is_refusal(name: bytes, at: int, reply: Reply, moment: Moment, *, is_prefix: bool) -> bool:
    """Return whether a reply rightly says that an instant is in the future, or no longer known."""
    if at > moment.version:
        return gives_reason(reply, Reason.FUTURE_VERSION)
    if moment.kept.is_skipped(at):
        return gives_reason(reply, Reason.SKIPPED_VERSION)
    oldest = moment.oldest(name, at, is_prefix=is_prefix)
    return at < oldest and reply.line == b"ERR_GONE %d" % oldest


def _is_file(model: FilesModel, name: bytes, at: int, reply: Reply, moment: Moment) -> bool:
    if at > moment.version or moment.kept.is_skipped(at) or reply.word == b"ERR_GONE":
        return _is_refusal(name, at, reply, moment, is_prefix=False)
    if (file := model.files_at(name, at, moment.kept).get(name)) is None:
        return reply.line == b"ERR_FILE_NOT_FOUND"
    return reply.line.startswith(b"CONTENTS %d " % file.version) and reply.content == file.content


def _is_listing(model: FilesModel, prefix: bytes, at: int, with_folders: bool, reply: Reply, moment: Moment) -> bool:
    if at > moment.version or reply.word != b"DIR":
        return _is_refusal(prefix, at, reply, moment, is_prefix=True)
    expected = {}
    for name, file in model.files_at(prefix, at, moment.kept).items():
        top, slash, _ = name.removeprefix(prefix).partition(b"/")
        if with_folders and slash:
            expected[prefix + top + slash] = Listed(prefix + top + slash, 0, 0, 0)
        else:
            date_us = file.modified_us or model.first_date_us
            expected[name] = Listed(name, file.version, len(file.content), 0, file.attributes, date_us)
    shown = [described(line, with_exptime=False) for line in reply.content.splitlines()]
    return [*map(_untagged, shown)] == [_untagged(expected[name]) for name in sorted(expected, key=unescaped)]


def _is_known_part(model: FilesModel, prefix: bytes, at: int, reply: Reply, moment: Moment) -> bool:
    """Return whether a list has only files as they were, and all of those that have to be known."""
    if at > moment.version or reply.word != b"DIR":
        return reply.word != b"ERR_GONE" and _is_refusal(prefix, at, reply, moment, is_prefix=True)
    files = {(name, file.version) for name, file in model.files_at(prefix, at, moment.kept).items()}
    shown = {(each["name"].encode(), each["version"]) for each in map(json.loads, reply.content.splitlines())}
    return shown <= files and all(moment.oldest(name, at, is_prefix=False) for name, _ in files - shown)


def _untagged(listed: Listed) -> Listed:
    """Leave out the tags, of which the record of changes has only the newest. `check_rows` compares them."""
    return attrs.evolve(listed, attributes=tuple(pair for pair in listed.attributes or () if pair[0] != TAGS))


def _are_versions(model: FilesModel, name: bytes, reply: Reply, moment: Moment) -> bool:
    """Return whether a list has exactly the current and kept versions, and otherwise only what has happened."""
    if reply.word != b"VERSIONS" and reply.line != b"ERR_FILE_NOT_FOUND":
        return False
    shown = [*map(json.loads, reply.content.splitlines())]
    versions = [each["version"] for each in shown]
    if versions != sorted({*versions}, reverse=True):
        return False
    for each in shown:
        change = model.changes.get(each["version"])
        if change is None or change.name != name:
            return False
        is_deletion = change.what in (EventKind.DELETE, EventKind.EXPIRE)
        if (each["size"], each.get("deleted", False)) != (len(change.left.content), is_deletion):
            return False
        # The log goes on showing a deletion. A version can be purged from the history alone, and still be kept.
        if each["version"] in moment.kept.purged and not is_deletion and not each.get("kept"):
            return False
    kept = [entry.version for entry in reversed(moment.kept.of(name)) if entry.kind is not VersionKind.CURRENT]
    current = [each["version"] for each in shown if each.get("latest") and not each.get("deleted")]
    is_current = (current or [0]) == [model.state_at(name, moment.index).version]
    return is_current and kept == [each["version"] for each in shown if each.get("kept")]
