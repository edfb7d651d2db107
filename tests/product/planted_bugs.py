"""Bugs that the product once had, to prove that the search finds such bugs.

``python -m tests.product.planted_bugs`` plants each in a copy of the source, searches, and prints how long that took.
"""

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

PACKAGES = ("fileserver", "raftnode", "statemachine")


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


_ADMIN = "cli/fs_commands/admin"
_SURVEY = "client/operating/survey.py"
_NO_CHECKS_IN_REVERTS = "store/commands/kept_handlers.py", ">= FOLDER_REVERTS_CHECK_LOCKS_SINCE:", "is None:"
_DELETE_LOCKS = """for path in self._remote.skipped.keys() - self._local.keys() if self._rules.deletes else ():
            await transfer.client.delete(name_of(transfer.remote_path(path)))
        """
# fmt: off
BUGS = {
    "restore-skips-a-file-and-succeeds": Bug("c837eeb0", "backups", "has left",
        "cli/fs_commands/backups/restore_only.py", 'if report.counts["skipped"] or ', "if "),
    "purge-misses-the-old-folder": Bug("5416c32e", "past,folders", "doesn't warn",
        f"{_ADMIN}/keeping.py", "note = _note_on_move(client, with_slash(encoded))", "others = []"),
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
        "model/problems.py", "elif size_bytes and free_bytes <", "elif False and free_bytes <"),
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
        "model/lock_marks.py", "return now if now is not None and is_live_lock(now) else None", "return None",
        (_NO_CHECKS_IN_REVERTS,)),
    "revert-ignores-a-mounts-lock": Bug("e3aa3282", "past,locks", "although a mount has locked",
        "store/commands/lock_handlers.py", "and file.identity in state.locks.claims:", "and False:"),
    "revert-displaces-a-holder": Bug("e3aa3282", "past,locks", "^revert.*a lock",
        *_NO_CHECKS_IN_REVERTS),
    "restore-displaces-a-holder": Bug("2ff50805", "backups,locks", "^restore.*a lock",
        "backup/partial/writing.py", "elif kind := step.present_kind:", "elif False:",
        (("store/commands/lock_handlers.py", "and is_live_lock(file):", "and False:"),)),
    "standby-misses-touches": Bug("c40d65dc", "copies", "standby|switch_over",
        "store/commands/commit.py", "if file := table.get(name):", "if file := None:"),
    "swapped-copy-empties-the-cluster": Bug("c40d65dc", "copies", "never came|has to stop",
        "backup/standby/comparing.py", "if count < len(foreign):", "if False:"),
    "returning-copy-undoes-a-failover": Bug("0cc2b504", "copies,costly", "after a failover",
        "backup/standby/following.py", "await review.refuse_divergence()", "pass"),
    "put-deletes-a-lock": Bug("17bc58e0", "folders,locks", "^put.*a lock",
        "client/sync/put.py", "refused = self._refused(tree)", _DELETE_LOCKS + "refused = self._refused(tree)"),
    "lock-lets-get-delete-everything": Bug("08a3d936", "folders,locks", "^get",
        "client/sync/get.py", "if not transfer.rules.deletes:", "if True:"),
    "election-ignores-lower-versions": Bug("55ec5e67", "copies,locks,costly", "^hold_election",
        "client/locks/election.py", "self._version = 0  # This may be", "pass  # This may be"),
    "nightly-job-links-rot": Bug("4870a41d", "backups,costly", "after 30 nights",
        "backup/previous.py", "source.verify_file(record)", "pass"),
    "older-cluster-displaces-backups": Bug("4870a41d", "backups,costly", "has left the wrong backups",
        "backup/series.py", " or old.summary.version > saved.dump.head.version", "",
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


def search_for(bug: Bug, variables: dict[str, str]) -> str:
    """Return the output of a search in a copy of the checkout that has this bug."""
    with TemporaryDirectory() as directory:
        checkout = copy_checkout(Path(directory))
        for name, right, wrong in ((bug.file, bug.right, bug.wrong), *bug.also):
            file = checkout / "fileserver" / name
            file.write_text(file.read_text().replace(right, wrong))
        command = [sys.executable, "-m", "pytest", "-q", "tests/product/test_product.py"]
        environment = program_environment(checkout) | variables
        return subprocess.run(
            command, cwd=checkout, env=environment, capture_output=True, text=True, check=False
        ).stdout


@click.command()
@click.argument("names", nargs=-1, type=click.Choice([*BUGS]))
@click.option("--seconds", default=180, show_default=True, help="How long to search for each bug.")
@click.option("--seed", default="1", show_default=True, help="A number, or new.")
@click.option("--focus", is_flag=True, help="Use only the subjects that each bug needs.")
def main(names: tuple[str, ...], seconds: int, seed: str, focus: bool) -> None:
    """Search for planted bugs, by default all. The exit status is 1 if one isn't found."""
    missed = 0
    for name in names or BUGS:
        variables = {
            "PRODUCT_SECONDS": str(seconds),
            "PRODUCT_SEED": seed,
            "PRODUCT_SUBJECTS": BUGS[name].subjects * focus,
            "PRODUCT_SHORTEN_SECONDS": "0",
            "PRODUCT_PATIENCE": os.environ.get("PRODUCT_PATIENCE", "30"),
        }
        output = search_for(BUGS[name], variables)
        summaries = re.findall(r"(?m)^(seed \d+: .*)\n(.*)", output)
        if not summaries:
            raise click.ClickException(f"the search for {name} didn't run:\n{output}")
        summary, complaint = summaries[1] if summaries[1:] else (summaries[0][0], "")  # A failure repeats the summary.
        is_found = bool(re.search(BUGS[name].complaint, complaint))
        missed += not is_found
        click.echo(f"{'found ' if is_found else 'missed'} {name}: {summary}")
        if complaint:
            click.echo(f"       {complaint}" if is_found else output)
    sys.exit(missed > 0)


if __name__ == "__main__":
    main()
