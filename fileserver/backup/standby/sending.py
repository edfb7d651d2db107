"""Brings versions of files to the target, in one transaction if they fit into one.

Each command is planned from a version of the copy, and is refused if the copy has another one. So after any failure the
same versions can be sent again, and a lock that has just been taken in the target stays.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from os.path import commonprefix
from typing import Final, NamedTuple

from fileserver.backup.dumps import Interrupted
from fileserver.backup.standby.comparing import ABSENT, EXPIRED, Pair, expires_alike, is_due, looks_alike, spared_kind
from fileserver.client import BadRequestError, GoneError, NotAppliedError, OutcomeUnknownError
from fileserver.client.arguments import patch_command, truncate_command
from fileserver.client.selection.kinds import Kind, kind_of
from fileserver.client.session import expect
from fileserver.model import commands, files
from fileserver.model.answers import Excerpt, Quotas
from fileserver.model.commands import TRANSACTION_COMMANDS_MAX, Cas, Check, Command, Proposal, Touch
from fileserver.model.contents import bytes_of, size_of
from fileserver.model.digests import BLOCK_BYTES, DIGEST_BYTES, TINY_BYTES_MAX
from fileserver.model.errors import OVER_QUOTA, OVER_QUOTA_KEPT
from fileserver.model.files import ATTRIBUTES_BYTES_MAX, MICROSECONDS, File, Name, attributes_bytes, flags_of
from fileserver.model.queries import ListQuotas, ReadRange
from fileserver.model.values import replace

CHUNK_FILES: Final = TRANSACTION_COMMANDS_MAX
_PATCHES_MAX: Final = 512
"""Patches wait in memory for their transaction. Beyond this, files are streamed whole."""
_COMMANDS_AROUND_PATCHES: Final = 6


class _Step(NamedTuple):
    """The commands for one file."""

    name: Name
    original: File | None
    """None if only the expiry changes."""
    commands: list[Command]
    size_bytes: int = 0
    is_streamed: bool = False
    """Whether the last command's content has yet to be read."""


class Sender:
    """Changes the files of the target."""

    def __init__(self, pair: Pair, on_sent: Callable[[int], None] = lambda _size: None) -> None:
        self.copied = self.deleted = 0
        self.wanted: dict[Name, File] = {}
        """The versions that the target still needs. Only tiny ones have to be complete: others are read."""
        self.blocked: Final[dict[Name, Kind]] = {}
        """The data that wasn't sent, and what the target has under each name."""
        self.skipped: Final[dict[Name, Kind]] = {}
        """The files of either cluster that aren't data, and were left alone."""
        self.vanished = 0
        """How many originals have expired or were deleted before they were sent."""
        self.read_ahead_at = -math.inf
        """When a later version last took the place of a wanted one."""
        self.own_versions: Final[dict[int, bool]] = {}
        """The last version of each transaction, and whether its copies are certainly right."""
        self._pair, self._source, self._target, self._on_sent = pair, pair.source, pair.target, on_sent

    def begin(self, wanted: dict[Name, File]) -> None:
        """Replace all that is known about the target by the result of a comparison."""
        self.wanted = wanted
        self.blocked.clear()
        self.own_versions.clear()

    async def send(self, copies: Mapping[Name, File] | None, *, takes_latest: bool) -> int:
        """Send the `wanted` versions, and return the number of transactions. ``copies`` may be a recent inventory.

        Raises ClientError. ``takes_latest`` mostly avoids the GoneError for a version that the source has lost.
        """
        written = [name for name, file in self.wanted.items() if file.version]
        gone = [name for name, it in self.wanted.items() if not it.version and (self._pair.deletes or it == EXPIRED)]
        for name in self.wanted:
            self.blocked.pop(name, None)
        leftovers, lost = await self._copies(gone, copies), self._target.lost
        # A renamed file is likely to find its content in a deleted one of the same size.
        large = ((name, it) for name, it in leftovers.items() if it.size > BLOCK_BYTES and it.version not in lost)
        bases = {key: (name, file) for name, file in large for key in _likenesses(name, file)}
        spare = TRANSACTION_COMMANDS_MAX - len(written) - len(leftovers)
        transactions = int(spare < 0 and self._pair.deletes and await self._send_by_prefix(written, leftovers))
        for start in () if transactions else range(0, len(written) or 1, CHUNK_FILES):
            names = written[start : start + CHUNK_FILES]
            originals = await self._originals(names, is_exact=spare >= 0 and not takes_latest)
            steps = await self._plan(originals, await self._copies(originals, copies), bases, spare)
            if start + len(names) == len(written):  # Deletions come last, so that a renamed file is never missing.
                steps += self._deletions(leftovers)
            for group in self._grouped(steps):
                await self._commit(group)
                transactions += 1
            for name in names:
                self.wanted.pop(name, None)
        self.wanted.clear()
        return transactions

    def spares(self, name: Name, original: File, copy: File | None) -> bool:
        """Return whether a name has to be left alone, and note it as `blocked` or `skipped`."""
        own = kind_of(name, original)
        if kind := own if own and not own.is_copied else spared_kind(name, copy) if copy else None:
            (self.skipped if own or not original.version else self.blocked)[name] = kind
        return kind is not None

    async def _copies(self, names: Iterable[Name], known: Mapping[Name, File] | None) -> dict[Name, File]:
        return await self._target.look_up(names) if known is None else {n: known[n] for n in names if n in known}

    async def _originals(self, names: Sequence[Name], *, is_exact: bool) -> dict[Name, File]:
        source, wanted = self._source, {name: self.wanted[name] for name in names}
        whole = {n: it for n, it in wanted.items() if 0 < size_of(it.content) == it.size <= TINY_BYTES_MAX}
        found = await source.fetch({name: it for name, it in wanted.items() if name not in whole})
        # A version that has been replaced has lost its expiry or its renewals, so only the watch knows them.
        current = await source.look_up(name for name, it in found.items() if it.deadline_us or wanted[name].deadline_us)
        for name, file in found.items():
            known = current[name] if name in current and current[name].version == file.version else wanted[name]
            found[name] = file._replace(deadline_us=known.deadline_us)
        if lost := wanted.keys() - found.keys() - whole.keys():
            if is_exact:
                raise GoneError(max(wanted[name].version for name in lost) + 1)
            flagged = await source.fetch(latest := await source.look_up(lost, BLOCK_BYTES))
            self.read_ahead_at = source.session.driver.lease_time()
            found |= {name: it._replace(attributes=flagged.get(name, it).attributes) for name, it in latest.items()}
            self.vanished += len(lost) - len(latest)
        return whole | found

    async def _plan(
        self, originals: dict[Name, File], copies: dict[Name, File], bases: dict[object, tuple[Name, File]], spare: int
    ) -> list[_Step]:
        """Plan each file. If the files fit into one transaction, patches may take only its ``spare`` commands."""
        intact = {n: (n, it) for n, it in copies.items() if it.version not in self._target.lost}
        alike = {n: it for n, it in copies.items() if n in intact and looks_alike(originals[n], it, needs_date=True)}
        twins, steps, patches = await self._target.fetch(alike), [], _PATCHES_MAX
        spare, now_us = TRANSACTION_COMMANDS_MAX if spare < 0 else spare, self._source.now_us()
        for name, original in originals.items():
            copy, is_large = copies.get(name), original.size > BLOCK_BYTES
            if self.spares(name, original, copy):
                continue
            if copy is None and 0 < original.deadline_us <= now_us:
                self.vanished += 1
            elif name in twins and await self._is_same(name, original, name, twins[name]):
                if not expires_alike(original, twins[name], now_us):
                    steps.append(_touch(name, twins[name], original.exptime(now_us)))
            else:
                version = copy.version if copy else 0
                base = next(filter(None, map(bases.get, _likenesses(name, original))), intact.get(name))
                limit = min(patches, spare - _COMMANDS_AROUND_PATCHES)
                if is_large and base and (step := await self._patched(name, original, version, *base, limit)):
                    patches, spare = patches - step.size_bytes // BLOCK_BYTES, spare - len(step.commands) + 1
                else:
                    content = b"" if is_large else original.content
                    write = Cas(name, content, version, attributes=self._attributes(original))
                    step = _Step(name, original, [write], original.size, is_large)
                steps.append(step)
        return steps

    def _deletions(self, leftovers: Mapping[Name, File]) -> Iterator[_Step]:
        for name, copy in leftovers.items():
            if not self.spares(name, ABSENT, copy) and (self._pair.deletes or not is_due(copy, self._source.now_us())):
                delete = _Step(name, ABSENT, [commands.Delete(name, copy.version)])
                yield delete if self._pair.deletes else _touch(name, copy, 1)

    def _attributes(self, original: File) -> files.Attributes:
        """Return a copy's attributes with the date and the source, if there is room: only a restore can set dates."""
        seconds, microseconds = divmod(original.modified_us, MICROSECONDS)
        added = {files.MTIME_ATTRIBUTE: f"{seconds}.{microseconds:06}"} if original.modified_us else {}
        source_id = self._source.status.cluster_id
        for more in (added | {files.SOURCE_ATTRIBUTE: source_id} if source_id else added, added):
            attributes = tuple(sorted((more | dict(original.attributes)).items()))
            if attributes_bytes(attributes) <= ATTRIBUTES_BYTES_MAX:
                return attributes
        return original.attributes

    async def _is_same(self, name: Name, original: File, copy_name: Name, copy: File) -> bool:
        """Return whether two versions that were fetched and look alike have the same content and flags."""
        if original.size <= BLOCK_BYTES or flags_of(original.attributes) != flags_of(copy.attributes):
            return (original.content, flags_of(original.attributes)) == (copy.content, flags_of(copy.attributes))
        return await self._source.digests(name, original) == await self._target.digests(copy_name, copy)

    async def _patched(
        self, name: Name, original: File, version: int, base_name: Name, base: File, patches_max: int
    ) -> _Step | None:
        """Plan to make a file from one that the target has. Return None if writing it is better, or the only way."""
        base = (await self._target.fetch({base_name: base})).get(base_name, base)
        attributes = dict(self._attributes(original))
        changes = tuple(sorted(({key: "" for key, _ in base.attributes} | attributes).items()))
        is_settable = all(attributes.values()) and files.FLAGS_ATTRIBUTE not in dict(changes)
        if not is_settable or attributes_bytes(changes) > ATTRIBUTES_BYTES_MAX or base.size <= BLOCK_BYTES:
            return None
        new, old = await self._source.digests(name, original), await self._target.digests(base_name, base)
        places = (at for at in range(0, len(new), DIGEST_BYTES) if not old.startswith(new[at : at + DIGEST_BYTES], at))
        offsets = [at // DIGEST_BYTES * BLOCK_BYTES for at in places]
        if len(offsets) > patches_max or len(offsets) * BLOCK_BYTES >= original.size:
            return None
        plan: list[Command] = [Check(name, version)]
        plan += [Check(base_name, base.version), commands.Copy(base_name, name)] if base_name != name else []
        plan += [truncate_command(name, original.size)] if original.size < base.size else []
        for offset in offsets:
            block = await self._source.session.call(ReadRange(name, offset, BLOCK_BYTES, original.version))
            plan.append(patch_command(name, offset, bytes_of(expect(Excerpt, block).content)))
        plan += [commands.SetAttributes(name, changes), Touch(name, 0)]
        return _Step(name, original, plan, len(offsets) * BLOCK_BYTES)

    def _grouped(self, steps: Sequence[_Step]) -> Iterator[list[_Step]]:
        """Cut steps into as few transactions as the target's limits allow."""
        group: list[_Step] = []
        used = size_bytes = attributes = 0
        for step in steps:
            own = sum(len(getattr(each, "attributes", ())) for each in step.commands)
            used, size_bytes, attributes = used + len(step.commands), size_bytes + step.size_bytes, attributes + own
            is_full = used > TRANSACTION_COMMANDS_MAX or attributes > commands.TRANSACTION_ATTRIBUTES_MAX
            if group and (is_full or size_bytes > self._target.max_file_bytes):
                yield group
                group, used, size_bytes, attributes = [], len(step.commands), step.size_bytes, own
            group.append(step)
        if group:
            yield group

    async def _commit(self, steps: Sequence[_Step]) -> None:
        self._pair.require_same_source()
        began_us = self._source.now_us()
        for step in steps:  # Earlier transactions can take long, so each time to live is calculated only now.
            if step.original and step.commands and isinstance(last := step.commands[-1], Cas | Touch):
                step.commands[-1] = replace(last, exptime=step.original.exptime(began_us))
        plain = tuple(command for step in steps if not step.is_streamed for command in step.commands)
        try:
            if streamed := [step for step in steps if step.is_streamed]:
                version = await self._stream(plain, streamed)
            else:
                proposal = Proposal(plain, is_transaction=True)
                version = expect(int, await self._target.session.call(proposal))
        except BadRequestError as error:
            if not error.name:
                error.args = (f"{await self._refused_in(steps, error)}: {error}",)
            raise
        changed = [step.original for step in steps if step.original]
        # A time to live counts from the commit, so it has to be corrected if sending took long.
        is_slow = self._source.now_us() > began_us + MICROSECONDS
        if changed:
            self.own_versions[version] = not (is_slow and any(it.deadline_us for it in changed))
        for step in steps:
            del self.wanted[step.name]
        for original in changed:
            self.copied += bool(original.version)
            self.deleted += not original.version
            self._on_sent(original.size)

    async def _stream(self, plain: Sequence[Command], streamed: Sequence[_Step]) -> int:
        with await self._target.session.upload([*plain, *streamed[0].commands], None) as upload:
            try:
                for step in streamed:
                    if step is not streamed[0]:
                        await upload.add(step.commands[0])
                    async for block in self._source.blocks(step.name, step.original or ABSENT):
                        await upload.send(block)
                self._pair.require_same_source()
                return expect(int, await upload.commit())
            except (NotAppliedError, OutcomeUnknownError) as error:
                raise Interrupted(f"{_named(streamed)}: {error}") from error

    async def _refused_in(self, steps: Sequence[_Step], error: BadRequestError) -> str:
        """Say which file the target has refused. All commands together exceed a quota, so the server names none."""
        if error.error in (OVER_QUOTA, OVER_QUOTA_KEPT):
            quotas = expect(Quotas, await self._target.session.call(ListQuotas())).quotas
            within = [(it, [step for step in steps if step.name.startswith(it.prefix)]) for it in quotas]
            for quota, some in within:
                if quota.is_exceeded_by(sum(step.size_bytes for step in some), len(some)):
                    name = max(some, key=lambda step: step.size_bytes).name
                    return f"{name.decode()} (under the other cluster's quota for {quota.prefix.decode()!r})"
        return _named(steps)

    async def _send_by_prefix(self, written: Sequence[Name], leftovers: dict[Name, File]) -> bool:
        """Rename or delete a whole prefix, if that has just the wanted effect. Return whether it has."""
        old, new = _common_prefix([*leftovers]), _common_prefix(written)
        former = {new + name[len(old) :]: name for name in leftovers if new}
        if not old or former.keys() != {*written} or len(leftovers) > commands.BY_PREFIX_FILES_MAX:
            return False
        for start in range(0, len(written), CHUNK_FILES):
            names = written[start : start + CHUNK_FILES]
            originals, now_us = await self._originals(names, is_exact=False), self._source.now_us()
            twins = await self._target.fetch({former[name]: leftovers[former[name]] for name in names})
            for name, original in originals.items():
                twin = twins.get(former[name], ABSENT)
                is_alike = looks_alike(original, twin, needs_date=False) and expires_alike(original, twin, now_us)
                if not (twin.version and is_alike and await self._is_same(name, original, former[name], twin)):
                    return False
        found = await self._target.look_up(written) | await self._target.listed(old, len(leftovers) + 1)
        versions = {name: it.version for name, it in found.items() if name.startswith(old)}
        if versions != {n: it.version for n, it in leftovers.items()} or any(map(spared_kind, found, found.values())):
            return False
        command = commands.RenameAll(old, new) if written else commands.DeleteAll(old)
        steps = [_Step(name, self.wanted[name], []) for name in (*written, *leftovers)]
        await self._commit([steps[0]._replace(commands=[command]), *steps[1:]])
        return True


def _named(steps: Sequence[_Step]) -> str:
    return steps[0].name.decode() + (f" and {len(steps) - 1:,} more" if steps[1:] else "")


def _touch(name: Name, copy: File, seconds: int) -> _Step:
    return _Step(name, None, [Check(name, copy.version), Touch(name, seconds)])


def _likenesses(name: Name, file: File) -> tuple[object, ...]:
    """Return what a rename may have left the same, beginning with the best evidence."""
    return (file.size, name.rpartition(b"/")[2]), file.size


def _common_prefix(names: Sequence[Name]) -> Name:
    """Return the longest common prefix that doesn't end within a character or an escape."""
    prefix = commonprefix([name.decode() for name in names])  # noqa: RUF071 - a prefix needn't be a folder
    return (prefix[: prefix.rfind("%")] if "%" in prefix[-2:] else prefix).encode()
