"""``bin/fs health`` for states of a cluster that are hard to hold still, and that health checks often get wrong."""

from __future__ import annotations

import json
import os
from collections.abc import Collection
from pathlib import Path
from ssl import SSLCertVerificationError
from typing import Any

import pytest

from fileserver.cli.fs_commands.errors import how_to_reach
from fileserver.client.operating import survey
from fileserver.client.operating.members import ANOTHER_SERVER, Members
from fileserver.client.operating.survey import Row
from fileserver.client.operating.verdict import Verdict, judge, majority_digest
from fileserver.config import Address
from fileserver.local_cluster import registry
from fileserver.local_cluster.registry import USUAL_SERVERS
from fileserver.model.health.problems import with_problems
from fileserver.model.health.status import MemberStatus, ServerStatus
from tests.support.programs import invoke, one_line

DOWN = "Connection refused"
UNTRUSTED = "its certificate isn't signed by a trusted authority"
CAUSES = {DOWN: ConnectionRefusedError(), UNTRUSTED: SSLCertVerificationError()}
LEARNER = {"voter": False, "wanted": False}
OVERDUE = {"last_backup": "2030-01-01T00:00Z", "date": "2030-01-03T00:00Z", "backup_age_max_seconds": 3600}
DAMAGED = {"content": {"damaged_files": 1}}


def verdict(
    *differences: dict[str, Any] | str,
    without: Collection[int] = (),
    members: dict[int, Any] | None = None,
    with_risks: bool = False,
) -> Verdict:
    """Judge servers that differ in these ways from healthy ones. Server 1 leads."""
    ids = range(1, len(differences) + 1)
    member = {"voter": True, "wanted": True, "alive": True}
    servers = [member | {"id": each, "client": f"host:{each}"} | (members or {}).get(each, {}) for each in ids]
    usual = {"cluster": "c", "cluster_id": "1", "leader": 1, "term": 5, "applied_index": 90, "servers": servers}
    statuses = [
        it if isinstance(it, str) else with_problems(ServerStatus.parse(usual | {"id": each} | it))
        for each, it in enumerate(differences, 1)
    ]
    rows = [Row(Address("host", each), it, each, cause=CAUSES.get(str(it))) for each, it in enumerate(statuses, 1)]
    return judge(rows, 90, without, with_risks=with_risks)


@pytest.mark.parametrize(
    ("third", "why"),
    [
        (DOWN, "server 3 at host:3 doesn't answer: Connection refused"),
        (UNTRUSTED, "authority. Compare its certificates"),
        ({"applied_index": 89}, "server 3 hasn't caught up"),
        ({"may_have_forgotten": True}, "its vote doesn't count"),
        ({"leader": None}, "no leader is known"),
        ({"leader": 3, "term": 4}, "server 3 has no contact with the leader"),
        ({"disk_wait_seconds": 5}, "the disk of server 3 hangs"),
        ("no answer within 2 s", "whether its disk hangs"),
        ({"disk_full": True}, "the disk of server 3 is full"),
        (ANOTHER_SERVER, "isn't running: another server answers there"),
    ],
)
def test_a_server_that_cannot_be_relied_on_is_the_only_one_that_may_stop(third: dict[str, Any] | str, why: str) -> None:
    (obstacle,) = verdict({}, {}, third).obstacles
    assert why in obstacle
    assert verdict({}, {}, third, without=[3]).obstacles == []
    assert verdict({}, {}, third, without=[2]).obstacles == [
        "without server 2, 1 of 3 voters would be left, and a majority is 2.",
        obstacle,
    ]
    assert verdict({}, {}, third, {}, {}, without=[2]).obstacles == []


@pytest.mark.parametrize("server", [1, 3])
def test_applied_entries_count_only_once_they_are_saved(server: int) -> None:
    members = {server: {"match_index": 89}}
    found = verdict({}, {}, {}, members=members)
    assert f"server {server} hasn't caught up on disk" in found.obstacles[0]
    assert found.is_provisional
    assert verdict({}, {}, {}, members=members, without=[2]).obstacles
    assert not verdict({}, {}, {}, members=members, without=[server]).obstacles


def test_a_server_that_only_the_leader_cannot_reach() -> None:
    assert "no contact with the leader" in verdict({}, {}, {}, members={3: {"alive": False}}).obstacles[0]


def test_a_silent_server_without_a_vote_may_be_left_by_an_interrupted_join() -> None:
    assert "quintet-fs members remove 3" in verdict({}, {}, DOWN, members={3: LEARNER}).obstacles[0]
    assert "members remove" not in verdict({}, {}, DOWN).obstacles[0]


def test_followers_may_not_have_noticed_that_the_leader_has_died() -> None:
    assert "which doesn't answer as the leader" in verdict(DOWN, {}, {}, without=[1]).obstacles[1]


def test_serving_reads_is_not_enough() -> None:
    full = {"read_only": True}
    for without in ([], [3]):
        (obstacle,) = (each for each in verdict(full, full, full, without=without).obstacles if "refuses" in each)
        assert "disks are full" in obstacle


def test_one_server_without_memory_stops_all_changes() -> None:
    servers = {}, {}, {}, {}, {"memory_full": True}
    assert "the memory of server 5" in verdict(*servers, without=[2]).obstacles[0]
    assert verdict(*servers, without=[5]).obstacles == []


@pytest.mark.parametrize(("size", "spare"), [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2)])
def test_a_majority_must_be_left(size: int, spare: int) -> None:
    assert verdict(*[{}] * size, without=range(1, spare + 1)).obstacles == []
    assert verdict(*[{}] * size, without=range(1, spare + 2)).obstacles


def test_a_server_without_a_vote_is_no_substitute() -> None:
    assert verdict({}, {}, {}, members={3: LEARNER}).obstacles == []
    assert verdict({}, {}, {}, members={3: LEARNER}, without=[2]).obstacles
    assert verdict({}, {}, DOWN, members={3: LEARNER}).obstacles


def test_a_change_of_members_must_be_complete() -> None:
    assert "no vote yet" in verdict({}, {}, {}, members={3: {"voter": False}}).obstacles[0]
    assert "still has its vote" in verdict({}, {}, {}, {}, members={4: {"wanted": False}}, without=[2]).obstacles[0]


def test_warnings_do_not_stop_a_rolling_restart() -> None:
    found = verdict({}, {"clock_skew_seconds": 3600}, DAMAGED)
    assert (found.obstacles, len(found.warnings)) == ([], 2)


def test_the_last_intact_copy_is_needed() -> None:
    assert "all servers except server 1" in verdict({}, DAMAGED, DAMAGED, without=[1]).obstacles[0]
    assert verdict(DAMAGED, DAMAGED, DAMAGED, without=[1]).obstacles == [], "nothing more can be lost"


@pytest.mark.parametrize(
    ("old_ids", "leader", "is_named", "is_rival"),
    [((1, 2), 2, False, True), ((1, 2), None, False, False), ((2,), 2, False, False), ((2,), None, True, True)],
)
def test_the_cluster_that_recover_has_left_must_not_serve(
    old_ids: tuple[int, ...], leader: int | None, is_named: bool, is_rival: bool
) -> None:
    def row(server_id: int, ids: Collection[int], leader: int | None) -> Row:
        servers = [{"id": each, "client": f"host:{each}", "voter": True, "alive": True} for each in ids]
        status = {"id": server_id, "cluster": "c", "cluster_id": str(server_id), "leader": leader, "servers": servers}
        reported = with_problems(ServerStatus(**status, term=5, applied_index=90))
        return Row(Address("host", server_id), reported, server_id, is_named)

    obstacles = judge([row(1, [1], 1), row(2, old_ids, leader)], 90).obstacles
    assert [each.startswith("host:2 serves another cluster") for each in obstacles] == [True] * is_rival


@pytest.mark.parametrize("stops", [False, True], ids=["running", "stopping"])
def test_another_cluster_at_the_address_of_a_member_is_not_judged_instead(
    stops: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def status(server_id: int, ids: Collection[int], leader: int | None) -> ServerStatus:
        servers = [{"id": each, "client": f"127.0.0.1:{each}", "voter": True, "alive": True} for each in ids]
        own = {"id": server_id, "cluster": "c", "cluster_id": str(server_id), "leader": leader, "servers": servers}
        return with_problems(ServerStatus(**own, term=5, applied_index=90, commit_index=90))

    statuses = {1: status(1, [1], 1), 2: status(2, [1, 2], None)}

    def row_of(address: Address, **_options: object) -> Row:
        return Row(address, statuses.pop(2, DOWN) if stops and address.port == 2 else statuses[address.port])

    monkeypatch.setattr(survey, "_row_of", row_of)
    monkeypatch.setattr(Members, "relay", lambda *_: None)
    done = invoke("fs", "--servers", "127.0.0.1:2", "health")
    assert done.returncode == 4, done.stdout


def test_a_standalone_server(alone: Address) -> None:
    health = "fs", "--servers", str(alone), "health"
    done = invoke(*health, "--json", "--wait", "1m")
    assert (done.returncode, json.loads(done.stdout)) == (0, {"ok": True, "obstacles": [], "warnings": []})
    assert invoke(*health, "--without", "1").returncode == 4
    done = invoke(*health, "--without", "7", "--wait", "1m")
    assert done.returncode == 2
    assert b"the cluster has no server 7, only server 1" in done.stderr


def test_the_advice_when_nobody_answers_depends_on_who_was_asked(monkeypatch, tmp_path) -> None:
    def advice() -> str:
        return invoke("fs", "health").stdout.decode()

    for name in ("XDG_STATE_HOME", "XDG_CONFIG_HOME", "_QUINTET_DEFAULT_DIR"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.delenv("SUDO_USER", raising=False)
    monkeypatch.setattr(survey, "_row_of", lambda address, **_: Row(address, DOWN))
    assert "log in to one with bin/fs login" in advice()
    assert how_to_reach([Address("host", 8080)]).startswith("start the servers")
    with monkeypatch.context() as container:
        (tmp_path / "cmdline").write_bytes(b"quintet-fileserver\0--dir\0/var/lib/quintet\0--wait\0")
        container.setattr(registry, "FIRST_PROCESS_COMMAND", tmp_path / "cmdline")
        assert "waits for init or join" in advice()
    monkeypatch.setenv("SUDO_USER", "anna")
    assert "sudo hides the login and the clusters of anna" in advice()
    monkeypatch.setattr(os, "access", lambda *_: False)  # Tests may run as root.
    assert f"server in {tmp_path}: run the command with sudo" in advice()
    assert "start_cluster" not in how_to_reach(USUAL_SERVERS)
    assert b"with sudo" in invoke("fs", "stop").stderr


@pytest.mark.parametrize("command", ["health", "status", "stop"])
def test_a_ca_that_cannot_be_read_is_reported_in_one_line(alone: Address, tmp_path: Path, command: str) -> None:
    missing = tmp_path / "ca.pem"
    done = invoke("fs", "--servers", str(alone), "--ca", missing, command)
    assert done.returncode == 2
    assert one_line(done) == f"--ca: {missing}: No such file or directory"


@pytest.mark.parametrize("why", ["timed out", "its certificate isn't signed by a trusted authority"])
def test_health_says_what_to_do_if_no_server_answers(why: str) -> None:
    (obstacle,) = verdict(why).obstacles
    assert obstacle.startswith(f"host:1 doesn't answer: {why}. ")
    assert "log in again if its address or CA is new" in obstacle


def test_the_majority_of_digests_is_that_of_all_voters() -> None:
    members = [MemberStatus(id=each, voter=each < 5) for each in range(1, 6)]
    assert majority_digest({1: "a", 2: "a", 3: "a", 4: "b"}, members) == "a"
    assert majority_digest({1: "a", 2: "a", 5: "a"}, members) is None


def test_the_only_server_is_needed() -> None:
    (obstacle,) = verdict({}, without=[1]).obstacles
    assert "server 1 is the only server" in obstacle


def test_a_domain_needs_port_443_on_all_servers_or_on_none() -> None:
    public_name = {"name": "a.test", "expires": "2030-01-01T00:00Z"}
    domain = {"domain": public_name, "domains": [public_name]}
    moved = {"s3": "host:443"}
    (warning,) = verdict(domain, domain, members={1: moved}).warnings
    assert "https://a.test doesn't lead to the S3 port of server 2" in warning
    assert not verdict(domain, domain, members={1: moved, 2: moved}).warnings


@pytest.mark.parametrize(
    ("locked_rules", "is_restricted", "warns"), [(1, False, True), (1, True, False), (0, False, False)]
)
def test_protection_without_restricted_members_is_a_warning(
    locked_rules: int, is_restricted: bool, warns: bool
) -> None:
    found = verdict({"space": {"locked_rules": locked_rules}, "members_restricted": is_restricted})
    assert not found.obstacles
    assert any("`quintet-fs members restrict`" in each for each in found.warnings) == warns


@pytest.mark.parametrize(
    ("difference", "why"),
    [
        (DAMAGED, "has damaged content"),
        (OVERDUE | {"has_backup_user": True}, "the last backup"),
        (OVERDUE | {"backup_user_since": "2029-01-01T00:00Z"}, "the last backup"),
        ({"standbys": [{"address": "b:1", "behind_seconds": 301}]}, "the standby at b:1"),
        ({"gateway_silent_seconds": 15}, "the gateway of server"),
    ],
)
def test_risks_fail_the_check_but_block_no_restart(difference: dict[str, Any], why: str) -> None:
    servers = [difference] * 3
    plain = verdict(*servers, with_risks=True)
    assert why in plain.obstacles[0]
    assert plain.warnings == []
    for guard in (verdict(*servers), verdict(*servers, without=[1])):
        assert (guard.obstacles, guard.warnings) == ([], plain.obstacles)


@pytest.mark.parametrize("third", [DAMAGED, OVERDUE, {"fullest_quota_ratio": 1}])
def test_repairable_damage_a_backup_by_hand_and_a_full_quota_only_warn(third: dict[str, Any]) -> None:
    found = verdict({}, {}, third, with_risks=True)
    assert (len(found.obstacles), len(found.warnings)) == (0, 1)


def test_a_gateway_may_restart_and_a_quota_may_be_mostly_used() -> None:
    found = verdict({"gateway_silent_seconds": 14.9, "fullest_quota_ratio": 0.899}, with_risks=True)
    assert (found.obstacles, found.warnings) == ([], [])
