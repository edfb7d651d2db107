"""Prepares disk space for the log, keeps the reserve topped up, and deals with full disks.

A disk is full when only its reserve (:mod:`raftnode.storage.reserve`) is left. Every message to the other servers then
says so. As long as a majority is running and has room, the cluster goes on, and a full server keeps up or falls behind.
A full leader hands over to a server with room, which clients see as a pause. Without such a majority, the leader
refuses changes that need disk space. The refusal outlasts an election, since waiting changes would use up the reserve.
A full server keeps trying to top it up, so it recovers by itself. That takes some free space beside the reserve too:
each snapshot frees a little, and servers that are only just full would keep handing over.

Deletes and renewals go on, because snapshots keep freeing the log's space. If they arrive faster than that, they wait,
so that the leader and a majority always have room for elections. The leader also says when it, or a majority, has used
up the allowance. Changes that enlarge the state are then refused, even if they add no content.

The same messages say whose memory is nearly full. Every server applies all changes, so a single running one is enough
to refuse those that need more memory, although recovery may go on for a while. And they say who lacks attachments, so
that the last complete server isn't removed.
"""

from __future__ import annotations

import enum
from collections.abc import Awaitable, Callable, Set

import attrs

from raftnode.runtime import Runtime, Say, Signal
from raftnode.storage.reserve import Reserve
from raftnode.storage.shortage import Shortage
from raftnode.storage.storage import Storage
from statemachine.interface.events import Event, TransferLeadership
from statemachine.raft import Raft

CHECK_US = 500_000
"""How often a full disk is checked again."""
HAND_OVER_US = 5_000_000
"""How often a leader with a full disk tries to hand over, at most."""
PAUSE_US_MAX = 60_000_000
"""How long deletes wait for a snapshot to free the log's space. After that, they are refused."""
SILENCE_US_MAX = 5_000_000
"""How long a silent server still counts as running, with its last flags. That outlasts a stall or a quick restart."""


class _Flags(enum.IntFlag):
    """Resource flags, sent with every peer message."""

    DISK_FULL = 1
    """The sender's disk has no room for further changes."""
    REFUSES_CHANGES = 2
    """The sender leads and refuses changes, because too few running servers have room."""
    MEMORY_FULL = 4
    """The sender's memory is nearly full."""
    REFUSES_GROWTH = 8
    """The sender leads, and its memory or that of any other server is nearly full."""
    ROOM_FOR_DELETES = 16
    """The sender's disk is full, but its log has room for deletes."""
    TAKES_DELETES = 32
    """The sender leads and refuses changes, except for deletes."""
    INCOMPLETE = 64
    """The sender lacks attachments of entries that it has, for example because its disk was full."""
    NO_ALLOWANCE = 128
    """The sender's disk is full, and its state must not grow any further."""
    REFUSES_ENLARGING = 256
    """The sender leads, and its allowance or those of a majority are used up."""
    MEMORY_FOR_RECOVERY = 512
    """The sender's memory is nearly full, but suffices for bringing data back."""
    TAKES_RECOVERY = 1024
    """The sender leads and refuses growth, but all servers have memory for bringing data back."""
    AWAITS_MEMBERS = 2048
    """The sender leads and refuses changes, but a majority would have room if all members were running."""


_KNOWN_FLAGS = ~_Flags(0)
"""Later versions may send further flags, which are ignored."""
_NO_REFUSAL = _Flags(0)
_REFUSAL_FLAGS = _Flags.REFUSES_CHANGES | _Flags.TAKES_DELETES | _Flags.REFUSES_ENLARGING | _Flags.AWAITS_MEMBERS


@attrs.define(eq=False)
class DiskSpace:
    """Keeps room for the log, and knows which servers' disks are full."""

    _raft: Raft
    _storage: Storage
    _step: Callable[[Event], None]
    _say: Say
    _free: Callable[[], Awaitable[None]]
    """Gives up what is kept only for followers, when the disk becomes full."""
    _shorten_log: Callable[[], Awaitable[None]]
    """Gives up what the newest snapshot covers, while the disk stays full."""
    _runtime: Runtime
    _flags_of: dict[int, _Flags] = attrs.field(factory=dict, init=False)
    """The flags that each server sent last. Until then, a server is assumed to have room."""
    _has_flags: bool = attrs.field(default=False, init=False)
    """Whether any server has sent a flag that can lead to a refusal."""
    _last_refusal: _Flags = attrs.field(default=_NO_REFUSAL, init=False)
    _wanted: Signal = attrs.field(init=False)
    _paused_since_us: int | None = attrs.field(default=None, init=False)
    """Set while the leader says that there is no room for deletes."""
    _pause_us: int = attrs.field(default=PAUSE_US_MAX, init=False)
    _are_attachments_waiting: bool = attrs.field(default=False, init=False)
    has_refused_content: bool = attrs.field(default=False, init=False)
    """Whether content was refused that would fit without the history. The application sets and clears this."""
    _was_full: bool = attrs.field(default=False, init=False)
    _hand_over_at_us: int = attrs.field(default=0, init=False)
    is_memory_full: bool = attrs.field(default=False, init=False)
    """Whether this server's memory is nearly full. The application sets this."""
    has_memory_for_recovery: bool = attrs.field(default=True, init=False)
    """Whether it still suffices for bringing data back. The application sets this too."""
    is_incomplete: bool = attrs.field(default=False, init=False)
    """Whether this server lacks attachments. The application sets this too."""

    def __attrs_post_init__(self) -> None:
        self._wanted = self._runtime.signal()

    def check(self) -> None:
        """Prepare the next segment and top up the reserve if necessary. Call this when the log has grown."""
        storage = self._storage
        is_wanted = storage.needs_next or not storage.reserve.is_whole
        is_retried_anyway = self._was_full and storage.shortage() >= Shortage.RESERVE
        if is_wanted and not is_retried_anyway:
            self._wanted.set()

    def set_attachments_lack_room(self, lack_room: bool) -> None:
        """Note whether the application finds the disk full. It keeps trying by itself.

        If it stops because an upload was given up, the disk stays full until some space is free.
        """
        self._are_attachments_waiting = lack_room
        self._storage.lacks_free_space |= lack_room
        self._wanted.set()

    def set_snapshot_lacks_room(self, lacks_room: bool) -> None:
        """Note whether a snapshot is waiting for room, which further changes must not take."""
        self._storage.set_snapshot_lacks_room(lacks_room)
        self._pause_us = 0 if lacks_room else PAUSE_US_MAX  # No snapshot is about to free the log's space.
        if lacks_room or self._was_full:
            self._wanted.set()

    def hear(self, sender: int, flags: int) -> None:
        """Note the flags of a message from another server."""
        if flags != self._flags_of.get(sender):
            self._flags_of[sender] = _Flags(flags & _KNOWN_FLAGS.value)
            # Every server starts out incomplete, and a follower may not hear from another one after the election.
            self._has_flags = any(each & ~_Flags.INCOMPLETE for each in self._flags_of.values())

    def disconnected(self, server: int) -> None:
        """Forget that a server's memory was full: it may have ended because of that."""
        self.hear(server, self._flags_of.get(server, _Flags(0)) & ~_Flags.MEMORY_FULL)

    def own_flags(self) -> int:
        """Return the flags to send to other servers."""
        shortage = self._storage.shortage()
        is_full = bool(shortage)
        has_shortage = is_full or self.is_memory_full or self.is_incomplete
        if not (has_shortage or self._has_flags or self._last_refusal):
            return 0
        leads = self._raft.is_leader
        refusal = self._refusal()
        refuses_growth = leads and (self.is_memory_full or self.others_lack_memory)
        takes_recovery = refuses_growth and self.has_memory_for_recovery and self.others_take_recovery
        return (
            (is_full and _Flags.DISK_FULL.value)
            | (is_full and self._storage.has_room_for_deletes and _Flags.ROOM_FOR_DELETES.value)
            | (shortage >= Shortage.ALLOWANCE and _Flags.NO_ALLOWANCE.value)
            | (leads and refusal.value)
            | (self.is_memory_full and _Flags.MEMORY_FULL.value)
            | (self.is_incomplete and _Flags.INCOMPLETE.value)
            | (self.is_memory_full and self.has_memory_for_recovery and _Flags.MEMORY_FOR_RECOVERY.value)
            | (refuses_growth and _Flags.REFUSES_GROWTH.value)
            | (takes_recovery and _Flags.TAKES_RECOVERY.value)
        )

    def why_attachments_would_be_lost(self, remaining: Set[int]) -> str | None:
        """Return why the cluster can't do with only these voters yet, if so."""
        raft = self._raft
        voters = raft.configuration.voters
        flags_of = self._flags_of | {raft.server_id: _Flags(self.own_flags())}
        incomplete = {server for server, flags in flags_of.items() if _Flags.INCOMPLETE in flags}
        # A silent server may be dead. A new one gets its vote only after it has fetched the attachments.
        running = remaining & {raft.server_id, *filter(self._keeps_up, raft.answering)}
        if voters <= remaining or (running | (remaining - voters)) - incomplete:
            return None
        if voters <= incomplete and any(_Flags.DISK_FULL not in flags_of[server] for server in running & voters):
            return None  # A server with room lacks only what nobody can send.
        return (
            "only the servers that would be removed have all large files: "
            "start the others or make room on them, and wait for them. If the others have damaged content and the "
            "removed ones are gone for good, first rewrite or delete the damaged files, and purge their lost versions"
        )

    def _keeps_up(self, follower: int) -> bool:
        """Return whether a follower has entries of this term. One that is far behind doesn't know what it lacks."""
        progress = self._raft.progress[follower]
        return progress.is_connected and self._raft.log.term_at(progress.match_index) == self._raft.current_term

    @property
    def refuses_changes(self) -> bool:
        """Whether to refuse new changes, because the leader says that disks are full."""
        if not (self._has_flags or self._last_refusal or self._storage.shortage()):
            return False
        return _Flags.REFUSES_CHANGES in self._refusal()

    @property
    def are_most_disks_full(self) -> bool:
        """Whether only freeing space can end a refusal. Otherwise a member's return does, which destroys nothing."""
        return self.refuses_changes and _Flags.AWAITS_MEMBERS not in self._refusal()

    @property
    def pauses_changes(self) -> bool:
        """Whether new changes have to wait until a snapshot has freed the log's space."""
        since_us = self._paused_since_us if self.refuses_changes else None
        return since_us is not None and self._runtime.now_us() < since_us + self._pause_us

    @property
    def refuses_deletes(self) -> bool:
        """Whether even the reserve is used up, and no snapshot has helped."""
        return self.refuses_changes and _Flags.TAKES_DELETES not in self._refusal() and not self.pauses_changes

    def _refusal(self) -> _Flags:
        """Return what the leader says about changes and deletes; during an election, what the last leader said."""
        leader = self._raft.leader_id
        if leader == self._raft.server_id:
            self._last_refusal = self._own_refusal()
        elif leader is not None:
            flags = self._flags_of.get(leader)
            self._last_refusal = flags & _REFUSAL_FLAGS if flags else _NO_REFUSAL  # Operations on enums are slow.
        if not self._last_refusal or _Flags.TAKES_DELETES in self._last_refusal:
            self._paused_since_us = None
        elif self._paused_since_us is None:
            self._paused_since_us = self._runtime.now_us()
        return self._last_refusal

    def _own_refusal(self) -> _Flags:
        """Decide as the leader which changes to refuse."""
        if not self._is_short():
            return _NO_REFUSAL
        refusal = _Flags.REFUSES_CHANGES
        configuration = self._raft.configuration
        if configuration.is_quorum(configuration.electors - self._full_servers()):
            refusal |= _Flags.AWAITS_MEMBERS
        if self._has_room_for_deletes():
            refusal |= _Flags.TAKES_DELETES
        if self.shortage() >= Shortage.ALLOWANCE or self._depends_on(self._saying(_Flags.NO_ALLOWANCE)):
            refusal |= _Flags.REFUSES_ENLARGING
        return refusal

    def _saying(self, flag: _Flags) -> set[int]:
        return {server for server, flags in self._flags_of.items() if flag in flags}

    def _depends_on(self, servers: Set[int]) -> bool:
        """Return whether the leader can't commit without some of these servers, because too few others are running."""
        running = self._running()
        return bool(running & servers) and not self._raft.configuration.is_quorum(running - servers)

    def _running(self) -> set[int]:
        """Return the leader, and the servers that have recently answered it. Only the leader knows them."""
        raft = self._raft
        oldest_us = raft.now_us - SILENCE_US_MAX
        answering = {server for server, progress in raft.progress.items() if progress.last_contact_us >= oldest_us}
        return answering | {raft.server_id}

    def _full_servers(self) -> set[int]:
        full = self._saying(_Flags.DISK_FULL)
        if self.is_full:
            full.add(self._raft.server_id)
        return full

    def _has_room_for_deletes(self) -> bool:
        exhausted = self._saying(_Flags.DISK_FULL) - self._saying(_Flags.ROOM_FOR_DELETES)
        return self._storage.has_room_for_deletes and not self._depends_on(exhausted)

    @property
    def allowance_left_bytes(self) -> int:
        """How much the state may still grow without any free space. This server's disk stands in for the others."""
        reserve = self._storage.reserve
        if _Flags.REFUSES_ENLARGING in self._refusal() or self.shortage() >= Shortage.ALLOWANCE:
            return 0
        return reserve.allowance_left_bytes if self.shortage() == Shortage.RESERVE else reserve.unused_allowance_bytes

    @property
    def others_lack_memory(self) -> bool:
        """Whether another server reports that memory is nearly full. The leader reports for all of them."""
        if not self._has_flags:
            return False
        leader = self._raft.leader_id
        if leader == self._raft.server_id:
            return bool(self._short_of_memory())
        return leader is not None and _Flags.REFUSES_GROWTH in self._flags_of.get(leader, _Flags(0))

    def _short_of_memory(self) -> set[int]:
        return self._saying(_Flags.MEMORY_FULL) & self._running()

    @property
    def others_take_recovery(self) -> bool:
        """Whether the other servers have memory for bringing data back."""
        leader = self._raft.leader_id
        if leader is None:
            return self._saying(_Flags.MEMORY_FULL) <= self._saying(_Flags.MEMORY_FOR_RECOVERY)
        if leader == self._raft.server_id:
            return self._short_of_memory() <= self._saying(_Flags.MEMORY_FOR_RECOVERY)
        flags = self._flags_of.get(leader, _Flags(0))
        return _Flags.REFUSES_GROWTH not in flags or _Flags.TAKES_RECOVERY in flags

    def shortage(self) -> Shortage:
        """Return what this server's disk has run out of."""
        return self._storage.shortage()

    @property
    def reserve(self) -> Reserve:
        """This server's reserve."""
        return self._storage.reserve

    @property
    def is_full(self) -> bool:
        """Whether this server's disk has only its reserve left."""
        return bool(self._storage.shortage())

    @property
    def may_lack_attachments(self) -> bool:
        """Whether this server goes on without attachments that a majority has (:mod:`raftnode.node.entry_gate`)."""
        raft = self._raft
        return self.is_full and raft.server_id in raft.configuration.voters and not raft.may_have_forgotten

    @property
    def may_fall_behind(self) -> bool:
        """Whether this server's disk is full, and the cluster goes on regardless.

        Such a server may be unable to apply the changes that would end its other shortages. So it must not ask the
        cluster to refuse anything for its sake.
        """
        return self.is_full and not self.refuses_changes

    @property
    def is_left_behind(self) -> bool:
        """Whether this server can't save what the others have committed, because its disk is full."""
        raft = self._raft
        return self.shortage() == Shortage.LOG and not raft.is_leader and raft.known_commit_index > raft.log.last_index

    def _is_short(self) -> bool:
        """Return whether the leader has to refuse changes, because no majority is running and has room."""
        full = self._full_servers()
        if self._last_refusal:  # A new leader doesn't know yet whether the other followers have room.
            full.update(server for server, progress in self._raft.progress.items() if not progress.match_index)
        return bool(full) and self._depends_on(full)

    async def run(self) -> None:
        """Prepare segments and top up the reserve. Keep trying while the disk is full. Raises DiskFailed."""
        self.check()
        while True:
            await self._wanted.wait()
            self._wanted = self._runtime.signal()
            if self._storage.needs_next:
                await self._runtime.run_blocking(self._storage.prepare_next)
            if self.is_full or not self._storage.reserve.is_whole:
                await self._runtime.run_blocking(self._storage.top_up_reserve)
            if self._storage.shortage() >= Shortage.RESERVE:
                self._storage.lacks_free_space = True
            elif self._storage.lacks_free_space and not self._are_attachments_waiting:
                await self._look_for_free_space()
            if self.is_full:
                self._hand_over()
                if not self._was_full:
                    why = "only the space that is reserved for the log and the next snapshot is left"
                    self._say("the disk is full: no new changes are taken until there is room", why=why)
                    await self._free()
                else:
                    await self._shorten_log()
                self._was_full = True
                await self._runtime.wait_until(self._wanted, self._runtime.now_us() + CHECK_US)
                self._wanted.set()
            elif self._was_full:
                self._say("the disk has room again")
                self._was_full = False

    async def _look_for_free_space(self) -> None:
        has_free_space = await self._runtime.run_blocking(self._storage.has_free_space)
        self._storage.lacks_free_space = self._are_attachments_waiting or not has_free_space

    def _hand_over(self) -> None:
        """If this server leads, let the most up-to-date running voter with room lead instead."""
        raft = self._raft
        if not raft.is_leader or self._runtime.now_us() < self._hand_over_at_us:
            return
        with_room = self._flags_of.keys() - self._saying(_Flags.DISK_FULL)
        candidates = with_room & raft.configuration.voters & {*raft.answering}
        if candidates:
            self._hand_over_at_us = self._runtime.now_us() + HAND_OVER_US
            successor = max(candidates, key=lambda server: (raft.progress[server].match_index, server))
            self._step(TransferLeadership(successor))
