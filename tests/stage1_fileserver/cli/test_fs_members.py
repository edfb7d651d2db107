"""What ``bin/fs members`` refuses before it asks a cluster. Stage 4 has the rest."""

from __future__ import annotations

import pytest

from fileserver.cli.fs_commands.admin.members import tolerance_of
from fileserver.model.health.status import MemberStatus
from tests.support.programs import Run, one_line


def test_a_server_that_runs_alone_has_no_members(fs: Run) -> None:
    for arguments in ([], ["add", "2", "127.0.0.1:8081"], ["remove", "1"]):
        done = fs("members", *arguments)
        assert done.returncode == 2
        assert one_line(done) == "this server runs with --alone, and has no other members"


def test_a_server_that_runs_alone_stays_the_leader(fs: Run) -> None:
    assert one_line(fs("leader")) == "this server runs with --alone, and has no other members"
    done = fs("leader", "--to", "2")
    assert done.returncode == 4
    assert one_line(done) == "the leader stays: this server runs with --alone: there is no other that could lead"


@pytest.mark.parametrize(
    ("arguments", "line"),
    [
        (["add", "2"], "Error: '2' has no partner: give an id and an address for each server"),
        (["add", "two", "127.0.0.1:8081"], "Error: 'two' isn't the id of a server, a number from 1 to 1000000"),
        (["replace", "2", "8081"], "Error: '8081' is not host:port"),
        (["remove", "0"], "Error: Invalid value for 'ID...': 0 is not in the range x>=1."),
    ],
)
def test_wrong_arguments_are_refused(fs: Run, arguments: list[str], line: str) -> None:
    done = fs("members", *arguments)
    assert done.returncode == 2
    assert done.stderr.decode().splitlines()[-1] == line


def test_a_voter_that_is_down_counts_against_the_failures_that_the_cluster_survives() -> None:
    servers = {each: MemberStatus(wanted=each < 4, alive=each < 3) for each in (1, 2, 3, 4)}
    assert tolerance_of(servers).endswith("survives the failure of 1 server, and 1 is down already")
