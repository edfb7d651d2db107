"""Which statements the students write. This file quotes the solution, so their copy doesn't have it."""

from typing import NamedTuple


class Gap(NamedTuple):
    """Consecutive statements of a function. What we add to the paper stays around them."""

    part: int
    file: str
    function: str
    task: str
    first: str = ""
    """How the first statement begins; by default the gap begins after the docstring."""
    until: str = ""
    """How the first statement after the gap begins; by default the gap ends with its block."""
    starter: str = ""
    """Wrong code with which earlier parts work; by default the gap raises an exception."""


FILES = "fileserver/model/files.py"
HANDLERS = "fileserver/store/commands/file_handlers.py"
TABLE = "fileserver/store/tables/files/file_table.py"
CORE = "statemachine/state/core.py"
SNAPSHOTS = "statemachine/state/snapshots.py"
ROLE = "statemachine/roles/role.py"
FOLLOWER = "statemachine/roles/following.py"
CANDIDATE = "statemachine/roles/candidacy.py"
LEADER = "statemachine/roles/leader/leadership.py"
REPLICATION = "statemachine/roles/leader/replication.py"

# fmt: off
GAPS = (
    Gap(1, HANDLERS, "require_version",
        "Raise Refused with NOT_FOUND, or with WrongVersion and the file's version. ANY_VERSION matches every file."),
    Gap(1, HANDLERS, "require_version_or_absence",
        "Accept a missing file if the version is 0. Otherwise the rules of require_version apply."),
    Gap(1, HANDLERS, "append",
        "Return the version of the file that changes.append makes. An existing file keeps its attributes, and also its "
        "deadline if the exptime is KEEP_EXPTIME. See changes.deadline_us.", first="deadline_us ="),
    Gap(1, FILES, "deadline_after", "A second has MICROSECONDS. An exptime of 0 or less means never."),
    Gap(1, FILES, "remaining_seconds", "A file that has a deadline has at least 1 second left, since 0 means never."),
    Gap(1, TABLE, "FileTable.count_due",
        "self.deadlines is a SortedList of (deadline_us, version, name). Its bisect_left takes a tuple, and (t,) sorts "
        "before every entry with the deadline t."),
    Gap(1, TABLE, "FileTable.expire",
        "Read the first names from self.deadlines, and look their files up with self.get. self.remove_all takes pairs "
        "of a name and a file, and also removes their deadlines."),

    Gap(2, FOLLOWER, "Following.timeout",
        "Do nothing before raft.election_timer.deadline_us; the time is raft.now_us. Then call raft.become_candidate, "
        "unless raft.may_lead is false. In that case, wait again with raft.election_timer.draw(raft.now_us).",
        first="if raft.now_us"),
    Gap(2, CANDIDATE, "Candidacy.begin_election",
        "Enter the next term with a vote for this server: see Core.enter_term and raft.server_id.",
        first="self.raft.enter_term", until="self._ask"),
    Gap(2, CANDIDATE, "Candidacy._ask",
        "Send a RequestVote for `term` to the other servers of raft.configuration.electors, in the order of their ids, "
        "with raft.answer. Pass on pre_vote=self._is_pre_vote and leadership_transfer.",
        first="request =", until="self._count_votes"),
    Gap(2, "statemachine/interface/configuration.py", "_is_majority",
        "Return whether more than half of the voters are among the servers, which may include others."),
    Gap(2, ROLE, "RoleState.request_vote",
        "Set `granted` by the two rules, with is_up_to_date and self._is_free_to_vote_for. A server that grants its "
        "vote becomes a follower of nobody unless it is a follower, records the vote with raft.vote_for, and draws a "
        "new election timeout.", first="granted = (", until="self._answer_vote"),
    Gap(2, ROLE, "RoleState._is_free_to_vote_for", "See self.raft.voted_for and self.leader_id."),
    Gap(2, ROLE, "RoleState._is_up_to_date",
        "Compare the message with log.last_term and log.last_index. Equal logs are up-to-date.", first="return ("),
    Gap(2, "statemachine/raft.py", "Raft._receive",
        "Apply both rules with self.become_follower, whose leader is the sender if is_from_leader, and otherwise None. "
        "Skip the first rule if self._keeps_term(message), and the second if the sender is self.leader_id already.",
        first="if message.term >", until="state ="),
    Gap(2, REPLICATION, "Replication._message",
        "Return the AppendEntries with which these entries of `term` follow the index `previous`. A heartbeat has no "
        "entries. Pass on round_number=self.round_number.", first="previous_term ="),

    Gap(3, LEADER, "Leadership.submit",
        "Append event.entries to the log, in the current term.",
        first="self.raft.append_to_log", until="if event.waiting"),
    Gap(3, FOLLOWER, "Following.append_entries",
        "Step 2: if the logs don't agree before the new entries, call self.refuse_entries with the message's "
        "round_number, and return.", first="if log.term_at", until="self._append_new_entries"),
    Gap(3, FOLLOWER, "Following._append_new_entries",
        "The entries have this term, and begin at first_index. Return if the log has all of them, as it has after a "
        "late message. Otherwise drop the first entry that conflicts and all that follow, and append what is missing.",
        first="present =", until="self._leader_lives"),
    Gap(3, "statemachine/roles/leader/progress.py", "Progress.matched",
        "Return False if the index is no news, since answers can be late. Otherwise update match_index and next_index, "
        "which may be further already, and set matched_round to round_number.",
        first="if index <=", until="self.progressed_us"),
    Gap(3, REPLICATION, "Replication.refused",
        "Set `agreeing` to the highest index at which the logs may still agree. It is below refused_index, and at most "
        "message.conflict_index. If that index isn't below log.base_index, skip our entries of later terms than "
        "message.conflict_term too: see Log.last_index_not_after.", first="agreeing =", until="if refused_index <="),

    Gap(4, LEADER, "Leadership._advance_commit_index",
        "Find N, and return if there is none. Otherwise call raft.advance_commit_index. self.replication.progress has "
        "the followers by id, and the leader counts with raft.disk.persisted_index. raft.configuration.quorum_value "
        "takes a number for each id, and returns the highest one that a majority has reached.",
        first="matches =", until="self.replication.committed", starter="return"),
    Gap(4, FOLLOWER, "Following._learn_commit_index",
        "The leader has committed up to raft.known_commit_index, and our log agrees with its log up to "
        "self.verified_index. Call raft.advance_commit_index, which ignores a lower index.",
        first="if raft.known_commit_index >", starter="pass"),
    Gap(4, FOLLOWER, "Following._accept",
        "The leader counts on these entries, so they must survive a crash. The disk has the log up to "
        "raft.disk.persisted_index. If it has them already, use raft.answer, so that the answer to a heartbeat doesn't "
        "wait for a save.", first="if match_index <=", starter="raft.answer(leader_id, result)"),
    Gap(4, CORE, "Core.answer",
        "A server that forgot its vote in a crash could vote twice in a term. But wait for a save only if one is "
        "needed: see self.disk.hard_state_is_saved.",
        starter="self.send(to, message)"),

    Gap(5, SNAPSHOTS, "snapshot_taken",
        "Record the event's snapshot in raft.snapshot, as a SnapshotMeta. Call raft.compact_log with the first index "
        "to keep: event.first_index_kept, but never drop an entry that the snapshot doesn't cover.",
        first="raft.snapshot ="),
    Gap(5, REPLICATION, "Replication._send_entries",
        "If the log no longer has the follower's next entry, pass raft.snapshot to progress.send_snapshot, unless "
        "progress.state is SNAPSHOT already.", first="if progress.next_index <= log.base_index",
        until="if progress.state is SNAPSHOT", starter="pass"),
    Gap(5, SNAPSHOTS, "receive_chunk",
        "Set is_wanted: chunks are only taken in order, and incoming.offset is the next byte. Hand a wanted chunk to "
        "the caller as a ChunkReceived in raft.output.chunks_received, and update incoming.offset and "
        "incoming.complete.",
        first="is_wanted =", until="if not incoming.complete"),
    Gap(5, SNAPSHOTS, "_continue_after",
        "Apply rules 5 and 6 with raft.compact_log, or raft.reset_log and event.configuration. All that a snapshot "
        "covers is committed.", first="if raft.log.term_at"),
)

LEVEL_2_CHANGES = (
    Gap(0, SNAPSHOTS, "_continue_after", "on_snapshot_loaded has done this.", starter="return"),
    Gap(0, "raftnode/disk_tasks/snapshot_keeper.py", "load_limit", "This Raft keeps its whole log in memory.",
        starter="return LoadLimit(1 << 62, NEEDED_AT_START)"),
)
"""What differs outside the files that level 2 replaces. Students don't fill these in."""
# fmt: on

LEVEL_2_KEPT = {
    ROLE: ("import enum", "class Role("),
    "statemachine/roles/leader/membership.py": ("VOTERS_MAX =",),
    "statemachine/roles/__init__.py": (),
    "statemachine/roles/leader/__init__.py": (),
    "statemachine/__init__.py": (),
}
"""How the statements begin that level 2 keeps of a module, because the file server or the simulator imports them."""
LEVEL_2_REMOVED = (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    REPLICATION,
    "statemachine/roles/leader/follower_reads.py",
    "statemachine/roles/leader/majority_first.py",
    "statemachine/roles/leader/own_disk.py",
)
