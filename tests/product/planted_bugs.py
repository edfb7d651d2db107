"""Planted bugs, to prove that the product test finds them.

A *broad* bug disables a function that a feature depends on, and the default run has to find it. A *past* bug undoes a
fix, and a random search looks for it. ``python -m tests.product.planted_bugs`` plants each in a copy of the source, and
prints how long it took to find.
"""

import ast
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import click

from tests.support.clusters import ROOT, program_environment

PACKAGES = ("fileserver", "lab", "raftnode", "statemachine")
_PATIENCE_SECONDS = os.environ.get("PRODUCT_PATIENCE", "30")


class BroadBug(NamedTuple):
    situation: str
    subjects: str
    """With the situation, a part of the default run that finds the bug. Running only that part saves minutes."""
    file: str
    function: str
    statement: str
    """What the function does first."""
    also: tuple[str, str, str] | None = None
    """The same three for a safeguard in another file, which would stop the server before the test sees the bug."""

    def edits(self) -> dict[str, str]:
        """Return the new source of each file that changes."""
        tree = ast.parse(_source_of(self.file))
        definitions = (it for it in ast.walk(tree) if isinstance(it, ast.FunctionDef | ast.AsyncFunctionDef))
        functions = [it for it in definitions if it.name == self.function]
        assert len(functions) == 1, f"{self.file} has no single {self.function}: adapt planted_bugs.py to the new code"
        functions[0].body[:0] = ast.parse(self.statement).body
        others = BroadBug(self.situation, self.subjects, *self.also).edits() if self.also else {}
        return {self.file: ast.unparse(tree)} | others


class Bug(NamedTuple):
    fix: str
    """The commit that has fixed the bug."""
    subjects: str
    """The steps that have to meet."""
    complaint: str
    """A regular expression that tells this bug's failure from others."""
    file: str
    right: str
    wrong: str
    also: tuple[tuple[str, str, str], ...] = ()
    """The same three for each later safeguard that would hide the bug."""

    def edits(self) -> dict[str, str]:
        """Return the new source of each file that changes."""
        sources: dict[str, str] = {}
        for file, right, wrong in ((self.file, self.right, self.wrong), *self.also):
            source = sources.get(file) or _source_of(file)
            assert source.count(right) == 1, f"{file} has no single {right!r}: adapt planted_bugs.py to the new code"
            sources[file] = source.replace(right, wrong)
        return sources


def _source_of(file: str) -> str:
    return (ROOT / "fileserver" / file).read_text()


_ADMIN = "cli/fs_commands/admin"
_SURVEY = "client/operating/survey.py"
_REVERTS = "store/commands/reverts.py"
_NO_CHECKS_IN_REVERTS = (
    _REVERTS,
    "if now is not None and is_lock(now):",
    "if then is None and now is not None and is_lock(now):",
)
_DELETE_LOCKS = """for path in self._remote.skipped - self._local.keys() if self._rules.deletes else ():
            await transfer.client.delete(name_of(transfer.remote_path(path)))
        """
_FILES = "store/commands/file_handlers.py"
_VERSIONS = "store/tables/kept/version_table.py"
_ENTRIES = "store/tables/files/packed/entries.py"
_PAGES = "store/tables/files/packed/page_list.py"
_FOLLOWING = "backup/standby/following.py"
_NO_ASSERTION = _VERSIONS, "remove_at", "now = None"
# fmt: off
BROAD_BUGS = {
    "commits-alter-protected-versions": BroadBug("locked-rule", "files",
        "store/commands/kept_changes.py", "_may_share_row", "if self._state.kept.rules.protected: return True"),
    "the-shortcut-drops-protected-versions": BroadBug("locked-rule", "files,protection",
        "store/commands/shortcut.py", "_with_rules", "if state.kept.rules.protected: return"),
    "expiry-drops-protected-versions": BroadBug("locked-rule", "files",
        _VERSIONS, "record", "if self.rules.protected and not change.new and change.old.deadline_us: return"),
    "purges-ignore-protection": BroadBug("locked-rule", "past",
        "store/queries/protected.py", "first_protected", "return None", _NO_ASSERTION),
    "deleting-a-version-ignores-protection": BroadBug("object-lock", "protection",
        "store/commands/kept_handlers.py", "_clear_for_deletion", "return", _NO_ASSERTION),
    "the-pruner-ignores-protection": BroadBug("object-lock", "protection",
        "store/queries/due.py", "guarded_time", "return GuardedTime(1 << 62, 1 << 62)"),
    "locked-rules-can-limit-versions": BroadBug("locked-rule", "protection",
        "store/queries/rule_changes.py", "_refuse_weakening", "if new.versions: return"),
    "locked-rules-can-be-turned-off": BroadBug("locked-rule", "protection",
        "store/queries/rule_changes.py", "_refuse_weakening", "if new.state is not RuleState.KEEPING: return"),
    "a-wrong-clock-ends-protection": BroadBug("protection-under-stress", "clocks",
        "store/tables/date_table.py", "passed_us", "return self.date_us + clock_us - self.clock_us"),
    "anybody-bypasses-governance": BroadBug("governance-mode", "governance",
        "gateway/s3/api/subresources/object_lock.py", "asks_for_bypass", "return True"),
    "a-bypass-deletes-any-version": BroadBug("governance-mode", "governance",
        "store/commands/kept_handlers.py", "_clear_for_deletion",
        "if type(command) is commands.DeleteGovernedVersion: return", _NO_ASSERTION),
    "a-default-can-be-bypassed": BroadBug("object-lock", "protection",
        "gateway/s3/api/subresources/object_lock.py", "enable",
        "default = default._replace(mode=type(default.mode).GOVERNANCE) if default.days else default"),
    "removing-a-marker-ends-protection": BroadBug("governance-mode", "governance",
        _VERSIONS, "put", "if first.id != first.version: first = first._replace(protection=type(first.protection)())"),
    "defaults-end-by-their-date": BroadBug("passing-time", "clocks",
        "store/tables/kept/protection.py", "retention_left_us", "return max(protection.until_us - now.date_us, 0)"),
    "a-corrected-clock-prolongs-locked-rules": BroadBug("passing-time", "clocks",
        "store/tables/kept/protection.py", "_age_us", "return _released_age_us(row, now)"),
    "protection-never-ends": BroadBug("passing-time", "clocks",
        "store/tables/kept/protection.py", "protection_left_us", "now = UNKNOWN_TIME"),
    "locked-rules-are-not-shown": BroadBug("locked-rule", "protection",
        "store/tables/kept/protection.py", "_locked_end_us", "return 0"),
    "protection-is-shown-to-end-late": BroadBug("passing-time", "clocks",
        "store/tables/kept/protection.py", "_locked_end_us", "rule = rule._replace(age_us=2 * rule.age_us)"),
    "lifecycles-are-shown-a-day-late": BroadBug("passing-time", "clocks",
        "store/queries/fates.py", "_fate", "expiry_us += 86_400_000_000 * bool(expiry_us)"),
    "users-share-their-keys": BroadBug("keyed-requests", "retries",
        "store/commands/shortcut.py", "client_key", "return client"),
    "runs-of-writes-ignore-receipts": BroadBug("keyed-requests", "retries",
        "store/commands/receipts.py", "keep_all_receipts", "return True"),
    "failures-leave-no-receipt": BroadBug("keyed-requests", "retries",
        "gateway/rest/idempotency.py", "keep", "return"),
    "keys-fit-any-request": BroadBug("keyed-requests", "retries",
        "gateway/rest/idempotency.py", "finish", "return b'0' * _FINGERPRINT_BYTES"),
    "receipts-are-forgotten-early": BroadBug("passing-time", "clocks",
        "store/tables/clients.py", "_remove_forgotten", "clock_us += REMEMBERED_US // 2"),
    "snapshots-lose-receipts": BroadBug("packed-files", "packing",
        "store/tables/clients.py", "restore", "clients = [each.replace(b'\\0', b'?') for each in clients]"),
    "packing-loses-dates": BroadBug("packed-files", "packing",
        _ENTRIES, "encode_entry", "file = (*file[:5], 1, *file[6:])"),
    "packing-loses-attributes": BroadBug("packed-files", "packing",
        _ENTRIES, "_decode_attributes", "return ()"),
    "quotas-overlook-packed-files": BroadBug("packed-files", "packing",
        _PAGES, "sizes", "return iter(())"),
    "pages-ignore-the-order-of-paths": BroadBug("packed-files", "packing",
        _PAGES, "_fitting_both_orders", "return [*new]"),
    "snapshots-revive-packed-files": BroadBug("packed-files", "packing",
        _PAGES, "for_snapshot", "return self.data"),
    "packed-files-never-expire-after-a-restart": BroadBug("packed-files", "packing",
        "store/tables/files/file_table.py", "load_page",
        "page = self.files.load_page(data)\n"
        "self.content_bytes += sum(page.sizes)\n"
        "return self.quotas.add_sorted(page.names, page.sizes)"),
    "a-blocked-standby-reports-progress": BroadBug("blocked-standby", "copies",
        _FOLLOWING, "_advance_report", "self._reached = self._source.position.limited_to(self._drift.covered)"),
    "a-standby-forgets-blocked-files": BroadBug("blocked-standby", "copies",
        "backup/standby/sending.py", "send", "self.blocked.clear()"),
    "a-standby-replaces-held-locks": BroadBug("blocked-standby", "copies",
        "backup/standby/sending.py", "spares", "return False"),
    "a-standby-drops-refused-files": BroadBug("blocked-standby", "copies",
        _FOLLOWING, "_retry", "self.sender.wanted.clear()"),
    "a-standby-records-no-changes": BroadBug("changed-standby", "copies",
        "store/commands/commit.py", "_add_to_copy_records", "return"),
    "a-copy-overlooks-a-rolled-back-source": BroadBug("changed-standby", "copies",
        "backup/standby/rollbacks.py", "find_rollback", "return None"),
    "data-keeps-the-mark-of-a-lock": BroadBug("former-locks", "former_locks",
        "model/locks/lock_marks.py", "without_mark", "return attributes"),
    "tags-leave-a-lock-unkept": BroadBug("former-locks", "former_locks",
        "store/commands/changes.py", "_ends_lock", "return False"),
    "held-locks-are-unguarded": BroadBug("held-lock", "files",
        "store/commands/lock_guard.py", "is_guarded", "return False"),
    "no-file-is-a-lock": BroadBug("held-lock", "folders",
        "model/locks/lock_marks.py", "is_lock", "return False"),
    "reverts-ignore-the-locks-of-mounts": BroadBug("open-database", "past,routes",
        "store/commands/lock_handlers.py", "refuse_if_mount_locks", "return"),
    "proxies-pass-for-private-networks": BroadBug("administration", "access",
        "host/ports/perimeter.py", "is_proxied", "return False"),
    "locks-are-never-renewed": BroadBug("administration", "locks",
        "client/locks/holding.py", "keep", "return"),
    "transactions-are-not-fenced": BroadBug("administration", "locks",
        "client/locks/fence.py", "commit", "return 0"),
    "elections-name-no-leader": BroadBug("administration", "locks",
        "client/locks/election.py", "read_leader", "return None"),
    "announcers-own-every-file": BroadBug("administration", "locks",
        "client/locks/announcer.py", "_owns", "return True"),
    "announcements-never-come-back": BroadBug("administration", "locks",
        "client/locks/announcer.py", "_restore", "return"),
    "ttls-are-doubled": BroadBug("ordinary-file", "files",
        "model/files.py", "deadline_after", "exptime *= 2"),
    "expiries-are-never-kept": BroadBug("expiring-counter", "counters",
        "store/commands/changes.py", "write_keeping_expiry", "return self.write(name, content, 0, attributes)"),
    "counters-start-over": BroadBug("expiring-counter", "counters",
        _FILES, "_counter_in", "return 0"),
    "versions-are-never-compared": BroadBug("ordinary-file", "conditions",
        _FILES, "require_version_or_absence", "return"),
    "rules-keep-nothing": BroadBug("large-file", "past",
        "store/tables/kept/version_table.py", "record", "return"),
    "rules-ignore-their-limits": BroadBug("administration", "bounds",
        "store/tables/kept/version_table.py", "set_rule", "rule = rule._replace(age_us=0, versions=0)"),
    "reverts-delete-nothing": BroadBug("ordinary-file", "past",
        _REVERTS, "revert_all", "changes.delete = lambda _name: None"),
    "undo-overwrites-later-changes": BroadBug("undo-ordinary-file", "undoing",
        "store/queries/undo/verdicts.py", "_has_conflict", "return False"),
    "half-an-undo-deletes-the-only-copy": BroadBug("half-undos", "half_undos",
        "client/undo/planning.py", "keep_only_copies", "return"),
    "an-undo-destroys-content-without-consent": BroadBug("half-undos", "half_undos",
        "client/history/losses.py", "beyond_history", "return []"),
    "a-database-goes-back-without-its-log": BroadBug("database-mistakes", "database_mistakes",
        "client/history/databases.py", "find_databases", "return set()"),
    "purges-spare-the-history": BroadBug("ordinary-file", "past",
        "store/commands/kept_handlers.py", "purge",
        "globals().update(_erase=lambda *_: None, _hide_in_history=lambda *_: None)"),
    "quotas-admit-everything": BroadBug("full-quota", "files",
        "model/quotas.py", "is_exceeded_by", "return False"),
    "quotas-never-shrink": BroadBug("administration", "bounds",
        "store/tables/quota_table.py", "add", "size, files = max(size, 0), max(files, 0)"),
    "a-permission-covers-every-name": BroadBug("user-of-another-folder", "files",
        "model/access/users.py", "is_within", "return bool(prefixes)"),
    "secrets-are-never-revoked": BroadBug("administration", "access",
        "store/tables/users.py", "revoke", "return"),
    "put-deletes-nothing": BroadBug("ordinary-file", "folders",
        "client/transfer/put.py", "_extra", "return []"),
    "get-deletes-nothing": BroadBug("deleted-file", "folders",
        "client/transfer/get.py", "_delete", "return"),
    "patterns-exclude-nothing": BroadBug("ordinary-file", "folders",
        "client/selection/exclusions.py", "_matches", "return False"),
    "s3-ignores-conditions": BroadBug("ordinary-file", "conditions",
        "gateway/s3/api/conditions.py", "of", "return None"),
    "s3-ignores-ranges": BroadBug("large-file", "files",
        "gateway/s3/api/downloads.py", "_range", "return None"),
    "lifecycles-expire-nothing": BroadBug("ordinary-file", "s3",
        "store/queries/due.py", "has_expired", "return False"),
    "memcached-counts-nothing": BroadBug("ordinary-file", "counters",
        "store/commands/memcached_handlers.py", "_number", "return 0"),
    "http-ignores-conditions": BroadBug("ordinary-file", "conditions",
        "gateway/rest/preconditions.py", "conditions_of_change", "return _NONE"),
    "http-ignores-expiries": BroadBug("ordinary-file", "files",
        "gateway/rest/arguments.py", "exptime", "return None"),
    "open-files-miss-changes": BroadBug("open-database", "files",
        "mount/nodes.py", "invalidate", "return"),
    "mounts-lock-nothing": BroadBug("open-database", "past",
        "mount/file_system.py", "lock", "return"),
    "backups-are-never-pruned": BroadBug("ordinary-file", "backups",
        "backup/series.py", "prune_after", "return"),
    "restores-take-all-files-for-equal": BroadBug("large-file", "backups",
        "backup/partial/writing.py", "_differing", "return []"),
    "full-restores-send-no-files": BroadBug("disasters", "backups",
        "backup/restoring.py", "_send_files", "return"),
    "snapshots-lose-attributes": BroadBug("faults", "servers",
        "store/formats/snapshot.py", "_load_attributes", "return"),
    "standbys-delete-nothing": BroadBug("ordinary-file", "copies",
        "backup/standby/sending.py", "_deletions", "return"),
    "webhooks-begin-now-on-a-new-machine": BroadBug("file-with-a-webhook", "webhooks",
        "webhooks/record.py", "read", "return None"),
    "members-are-never-removed": BroadBug("changes-of-members", "members",
        "client/access/members.py", "remove", "return"),
    "health-lets-any-server-stop": BroadBug("lost-server", "servers",
        "client/operating/verdict.py", "_why_needed", "return"),
    "health-lets-no-server-stop": BroadBug("administration", "servers",
        "client/operating/verdict.py", "_why_needed", "yield 'it is needed'"),
}
BUGS = {
    "restore-skips-a-file-and-succeeds": Bug("c837eeb0", "backups", "has left",
        "cli/fs_commands/backups/restore_only.py", 'if report.counts["skipped"] or ', "if "),
    "purge-misses-the-old-folder": Bug("5416c32e", "past,folders", "versions remain under",
        f"{_ADMIN}/purge.py", "if others.found:", "if False:"),
    "mount-keeps-sizes-after-restore": Bug("fbb660d2", "backups,locks,costly", "mount|still be read",
        "mount/coherence.py", "self._nodes.start_over()", "pass"),
    "open-files-show-undone-content": Bug("feb9f83f", "backups,locks,costly", "still be read",
        "mount/nodes.py", "if node.handles and not (node.is_private or node.is_taken):", "if False:"),
    "failed-handshake-aborts-mount": Bug("34efc223", "backups,costly", "mount of .* has ended",
        "client/drivers/nonblocking.py", "handshake(channel.close,", "handshake(encrypted.close,"),
    "join-token-outlives-its-admin": Bug("f7487ea0", "members,costly", "has joined",
        "server/backend/admissions.py", "if terms.maker not in", "if False and terms.maker not in"),
    "join-token-comes-back": Bug("ce382797", "members,costly", "has joined",
        "store/tables/users.py", "is_promoted = date_us and", "is_promoted = False and"),
    "revoke-forgets-old-secrets": Bug("ce382797", "access", "after a revocation",
        "store/tables/users.py", 'key=b"", old_secrets=(), ', 'key=b"", '),
    "users-hides-old-secrets": Bug("ce382797", "access", "but users lists",
        "server/service/queries/reader.py", '"old_secrets": old,', '"old_secrets": [],'),
    "health-overlooks-a-full-disk": Bug("1c5c6482", "servers,costly", "says nothing",
        "model/health/problems.py", "elif size_bytes and free_bytes <", "elif False and free_bytes <"),
    "health-overlooks-the-old-cluster": Bug("7d404c77", "members,costly", "overlooks",
        "client/operating/verdict.py", " + [*_rivals(rows, newest)]", ""),
    "health-judges-another-cluster": Bug("6c83ecde", "members,costly", "calls a cluster healthy",
        _SURVEY, "status.id != server_id or status not in ours:", "False:",
        ((_SURVEY, "key=lambda row: not row.is_named", "key=lambda row: 0"),
         ("client/operating/verdict.py", "if row.is_named or claims_member:", "if rows[0].is_named:"))),
    "commands-need-the-members-addresses": Bug("46f47a61", "mishaps,costly", "fails through a tunnel",
        "client/operating/members.py", "return None if reply == NOT_RELAYED else reply", "return None"),
    "diagnosis-signs-in": Bug("46f47a61", "servers,costly", "needs a majority",
        "cli/fs_commands/connection.py", "self.auth() if signs_in else None", "self.auth()"),
    "old-majority-serves-after-recover": Bug("c29cb832", "members,costly", "old servers don't stop",
        "server/directory/identity.py", "replica.cluster_id, replica.predecessors)", "replica.cluster_id)"),
    "login-leads-into-another-cluster": Bug("8921480b", "folders,mishaps", "with another cluster at the members'",
        "client/core/servers.py", "if server not in self._given:", "if False:"),
    "join-succeeds-without-joining": Bug("7bb05214", "members,costly", "without joining",
        "cli/fileserver_setup.py", "joining.check_membership(config, token)", "pass"),
    "moved-servers-ignore-the-list": Bug("edb908c2", "members,costly", "^move_machines",
        "server/member.py", "_link_address(each.peer) for each in config.servers}", "None for each in ()}",
        (("server/directory/members_file.py", "members.servers.keys() & configured.keys()", "()"),)),
    "old-server-leaves-with-its-replacement": Bug("437f3838", "members,costly", "^call_off",
        "client/access/members.py", "if joining and joining <= set(ids):", "if False:"),
    "revert-deletes-held-locks": Bug("c1a73d0b", "past,locks", "^revert.*a lock",
        _REVERTS, "if now is not None and is_lock(now):", "if False:"),
    "revert-ignores-a-mounts-lock": Bug("e3aa3282", "past,locks", "although a mount has locked",
        "store/commands/lock_handlers.py", "and file.identity in state.locks.claims:", "and False:"),
    "revert-displaces-a-holder": Bug("e3aa3282", "past,locks", "^revert.*a lock",
        *_NO_CHECKS_IN_REVERTS),
    "restore-displaces-a-holder": Bug("2ff50805", "backups,locks", "^restore.*a lock",
        "backup/partial/writing.py", "elif step.meets_lock:", "elif False:",
        (("store/commands/lock_handlers.py", "and is_lock(file):", "and False:"),)),
    "standby-misses-touches": Bug("c40d65dc", "copies", "standby|switch_over",
        "store/commands/commit.py", "if file := table.get(name):", "if file := None:"),
    "swapped-copy-empties-the-cluster": Bug("c40d65dc", "copies", "never came|has to stop",
        "backup/standby/comparing.py", "if count < len(foreign):", "if False:"),
    "returning-copy-undoes-a-failover": Bug("0cc2b504", "copies,costly", "after a failover",
        "backup/standby/following.py", "await guard.refuse_divergence(originals, copies)", "pass"),
    "running-copy-undoes-a-failover": Bug("e376f07a", "copies,costly", "a change in the standby",
        "backup/standby/guard.py", "self._differences(originals, copies).refuse_foreign(record)", "pass"),
    "put-deletes-a-lock": Bug("17bc58e0", "folders,locks", "^put.*a lock",
        "client/transfer/put.py", "refused = self._refused(tree)", _DELETE_LOCKS + "refused = self._refused(tree)"),
    "lock-lets-get-delete-everything": Bug("08a3d936", "folders,locks", "^get",
        "client/transfer/get.py", "if not transfer.rules.deletes:", "if True:"),
    "election-ignores-lower-versions": Bug("55ec5e67", "copies,locks,costly", "^hold_election",
        "client/locks/election.py", "self._version = 0  # This may be", "pass  # This may be"),
    "nightly-job-links-rot": Bug("4870a41d", "backups,costly", "after 30 nights",
        "backup/previous.py", "source.verify_file(record)", "pass"),
    "older-cluster-displaces-backups": Bug("4870a41d", "backups,costly", "has left the wrong backups",
        "backup/series.py", "backups = [it for it in members if it not in others]", "backups = members",
        (("backup/series.py", "elif other.version > own.version and (", "elif ("),)),
    "large-patch-blocks-restore": Bug("fe6b2d57", "backups,past,costly", "^restore_everything|^back_up",
        "protocol/grammar.py", "bytes_max + self._extra_bytes", "bytes_max"),
}
# fmt: on


def copy_checkout(target: Path) -> Path:
    """Copy the source and the tests into a directory, and return it."""
    for name in (*PACKAGES, "tests"):
        shutil.copytree(ROOT / name, target / name)
    shutil.copy(ROOT / "pyproject.toml", target)
    return target


def _run_with(bug: Bug | BroadBug, variables: dict[str, str], *options: str) -> str:
    """Return the output of the product test in a copy of the checkout that has this bug."""
    variables = {"PRODUCT_SHORTEN_SECONDS": "0", "PRODUCT_PATIENCE": _PATIENCE_SECONDS} | variables
    with TemporaryDirectory() as directory:
        checkout = copy_checkout(Path(directory))
        for name, source in bug.edits().items():
            (checkout / "fileserver" / name).write_text(source)
        command = [sys.executable, "-m", "pytest", "-qx", "tests/product/test_product.py", *options]
        environment = program_environment(checkout) | variables
        return subprocess.run(
            command, cwd=checkout, env=environment, capture_output=True, text=True, check=False
        ).stdout


def _failure_in(output: str) -> tuple[str, str] | None:
    """Return the summary and the complaint of a broken promise. Any other failure of the test doesn't count."""
    failure = re.search(r"(?m)^(seed \d+: .*), shortened from .*\n(.*)", output)
    return failure and failure.groups()


def find_broad_bug(name: str, seed: str = "1") -> tuple[bool, str]:
    """Return whether the bug's part of the default run finds it, and a report."""
    bug = BROAD_BUGS[name]
    variables = {"PRODUCT_SECONDS": "", "PRODUCT_SEED": seed, "PRODUCT_SUBJECTS": bug.subjects}
    output = _run_with(bug, variables, "-k", bug.situation)
    failure = _failure_in(output)
    return bool(failure), "\n       ".join(failure or [output])


def find_past_bug(name: str, seed: str, seconds: int, *, is_focused: bool) -> tuple[bool, str]:
    """Return whether a random search finds the bug, and a report."""
    bug = BUGS[name]
    subjects = bug.subjects if is_focused else ""
    output = _run_with(bug, {"PRODUCT_SECONDS": str(seconds), "PRODUCT_SEED": seed, "PRODUCT_SUBJECTS": subjects})
    failure = _failure_in(output)
    if failure and re.search(bug.complaint, failure[1]):
        return True, "\n       ".join(failure)
    return False, output


@click.command()
@click.argument("names", nargs=-1, type=click.Choice([*BROAD_BUGS, *BUGS]))
@click.option("--seconds", default=180, show_default=True, help="How long to search for each past bug.")
@click.option("--seed", default="1", show_default=True, help="A number, or new.")
@click.option("--focus", is_flag=True, help="Use only the subjects that each past bug needs.")
def main(names: tuple[str, ...], seconds: int, seed: str, focus: bool) -> None:
    """Search for planted bugs, by default all. The exit status is 1 if one isn't found."""
    missed = 0
    for name in names or [*BROAD_BUGS, *BUGS]:
        if name in BROAD_BUGS:
            is_found, report = find_broad_bug(name, seed)
        else:
            is_found, report = find_past_bug(name, seed, seconds, is_focused=focus)
        missed += not is_found
        click.echo(f"{'found ' if is_found else 'missed'} {name}: {report}")
    sys.exit(missed > 0)


if __name__ == "__main__":
    main()
