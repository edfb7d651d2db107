"""The problems that follow from a status."""

from __future__ import annotations

from typing import Any

import pytest

from fileserver.model.errors import IMPORTING, NotApplied, Reason
from fileserver.model.health.problems import SEVERITIES, awaiting_upgrade, problems_of, with_problems
from fileserver.model.health.status import ServerStatus

DAY = 86_400
HEALTHY = {"id": 2, "leader": 1, "cluster_version": 4, "servers": [{"id": 2, "supported_version": 4}]}


def certificate(left: int, lifetime: int, refused: str | None = None) -> dict[str, Any]:
    described = {"ports": ["peer", "http"], "seconds_left": left, "lifetime_seconds": lifetime, "refused": refused}
    return {"certificates": [described]}


def versions(*supported: int | None) -> dict[str, Any]:
    servers = [{"id": number, "supported_version": each} for number, each in enumerate(supported, 1)]
    return {"cluster_version": 3, "servers": servers}


def backup(date: str | None, age_max_seconds: int = DAY) -> dict[str, Any]:
    return {"date": "2030-01-03T12:00:00.000000Z", "last_backup": date, "backup_age_max_seconds": age_max_seconds}


def disk(free_mib: int, size_mib: int, **inodes: int) -> dict[str, Any]:
    return {"disk": {"free_bytes": free_mib << 20, "size_bytes": size_mib << 20, **inodes}}


def domain(expires: str | None, *addresses: str, **details: object) -> dict[str, Any]:
    servers = [{"id": number, "client": each} for number, each in enumerate(addresses, 1)]
    domains = [{"name": "a.test", "expires": expires, **details}, {"name": "last.test", "expires": "2040-01-01T00:00Z"}]
    return {"date": "2030-01-01T00:00Z", "domains": domains, "servers": servers}


CASES = [
    ({"fullest_quota_ratio": 900 / 1000}, "quota_nearly_full", "at least 90% full"),
    ({"gateway_silent_seconds": 15}, "gateway_down", "hasn't answered for 15 seconds"),
    ({"content": {"damaged_files": 1}}, "content_damaged", "no other server has a copy"),
    ({"content": {"damaged_files": 1}, **versions(3, 3)}, "content_damaged", "Start the servers that are down"),
    (domain(None), "certificate_missing", "domain a.test CERT_FILE KEY_FILE"),
    (domain("2030-01-15T00:00Z"), "certificate_expiring", "a.test expires on 2030-01-15"),
    (domain("2030-01-15T00:00Z", lifetime_seconds=90 * 86_400), "certificate_expiring", "a.test expires on"),
    (domain("2030-01-02T12:00Z", lifetime_seconds=6 * 86_400), "certificate_expiring", "a.test expires on"),
    (domain("2030-01-02T12:01Z", "a.test:1", "b:1", lifetime_seconds=6 * 86_400), "domain_conflict", "server 1"),
    (domain("2030-03-01T00:00Z", issuer_expires="2030-01-15T00:00Z"), "certificate_expiring", "the issuer of the"),
    ({"domains": [{"name": "old.test"}]}, "certificate_missing", "domain old.test --off"),
    (domain("2029-12-31T00:00Z"), "certificate_expiring", "a.test expired on"),
    (domain("2030-01-15T00:01Z", "A.test:1", "b:1"), "domain_conflict", "also the host of server 1"),
    (domain("2031-01-01T00:00Z", "b:1", "a.test:1") | {"date": None}, "domain_conflict", "host of server 2"),
    ({"leader": None}, "no_leader", "server 2 can't serve: no leader is known"),
    ({"leader": None, "failure": "no leader is known: why"}, "no_leader", "known: why"),
    ({"leader": None, **versions(4, 4, None)}, "no_leader", "Start the servers that are down"),
    ({"failure": IMPORTING.message, "failure_code": "importing"}, "restoring", "repeat it"),
    ({"failure": NotApplied(Reason.CATCHING_UP).message}, "behind", "Wait."),
    ({"failure": "fetching", "content": {"missing_bytes": 1}}, "behind", "it has 1 MiB of content left"),
    ({"disk_wait_seconds": 3.5, "failure": "its disk hangs"}, "disk_hung", "the disk of server 2 hangs"),
    ({"behind_entries": 1001}, "behind", "1,001 log entries"),
    ({"may_have_forgotten": True}, "behind", "its vote doesn't count"),
    ({"awaits_vote": True}, "behind", "has no vote yet"),
    ({"read_only": True}, "read_only", "refuses changes"),
    ({"disk_full": True}, "disk_full", "the disk of server 2 is full"),
    ({"disk_full": True, "bytes": 1 << 20, "space": {"kept_bytes": 5 << 20}}, "disk_full", "than the files (5 MiB)"),
    ({"disk_full": True, **disk(0, 300)}, "disk_full", "the disk of server 2 is full"),
    (disk(8, 300), "disk_nearly_full", "the disk of server 2 is nearly full: 8 of 300 MiB are free"),
    (disk(200, 300, free_inodes=80, inodes=2000), "disk_nearly_full", "80 of 2,000 inodes are free"),
    (disk(8, 300, free_inodes=80, inodes=2000), "disk_nearly_full", "8 of 300 MiB are free"),
    ({"disk_full": True, **disk(200, 300, free_inodes=0, inodes=2000)}, "disk_full", "with more inodes"),
    (disk(200, 300, free_inodes=0, inodes=2000), "disk_nearly_full", "and purge them if a retention rule keeps them"),
    (disk(10_000, 1_000_000), "disk_nearly_full", "10,000 of 1,000,000 MiB"),
    ({"no_room_for_small_files": True}, "disk_nearly_full", "small files have to leave memory"),
    ({"memory_full": True}, "memory_full", "refuses changes"),
    ({"memory": {"free_bytes": 191 << 20, "reserve_bytes": 128 << 20}}, "memory_nearly_full", "only 191 MiB"),
    ({"content": {"damaged_files": 3}}, "content_damaged", "(files: 3)"),
    ({"damaged": ["birth-mark", "clock"]}, "storage_damaged", "rewritten yet: birth-mark, clock"),
    ({"refusals": [{"id": 3, "why": "bad certificate"}]}, "peer_refused", "to server 3: bad certificate"),
    ({"differing": [{"id": 1, "part": "log"}]}, "servers_differ", "servers 1 and 2 have different logs"),
    ({"rivals": [{"id": 3, "host": "a"}]}, "peer_refused", "server 3 at a belongs to another cluster"),
    ({"duplicates": [{"id": 3, "addresses": ["a:1", "b:1"]}]}, "duplicate_server", "3 runs twice, at a:1 and b:1"),
    (certificate(300 * DAY, 365 * DAY, "wrong key"), "certificate_refused", "(peer, http): wrong key"),
    (certificate(DAY + 3 * 3600, DAY), "certificate_refused", "only valid in 3 hours"),
    (certificate(29 * DAY, 365 * DAY), "certificate_expiring", "expires in 29 days"),
    (certificate(2, 12), "certificate_expiring", "expires in 2 seconds"),
    (certificate(-300, DAY), "certificate_expiring", "expired 5 minutes ago"),
    ({"open_to_anyone": True}, "open_to_anyone", "anybody may write files without signing in"),
    ({"open_to_anyone": True, "users": 0}, "open_to_anyone", "quintet-fs users add admin"),
    ({"encrypted_disks": True, "servers": [{"id": 3}]}, "encrypted_disks_differ", "isn't declared by server 3"),
    ({"growing_rules": [{"disk_bytes": 5}] * 2, "disk": {"free_bytes": 9}}, "versions_growing", "fill the disk of"),
    (
        {
            "growing_rules": [{"memory_bytes": 5}],
            "memory": {"free_bytes": 9, "reserve_bytes": 5},
            "space": {"locked_rules": 1},
        },
        "versions_growing",
        "fill the memory of",
    ),
    ({"tls_only_buckets": ["b"], "servers": [{"id": 3, "plain_ports": ["s3"]}]}, "tls_policy_broken", "the port s3"),
    ({"clock_skew_seconds": -3600}, "clock_skew", "3,600 s behind"),
    ({"standbys": [{"address": "b:1", "behind_seconds": 301}]}, "standby_behind", "at b:1 is more than 5 minutes"),
    ({"webhooks": [{"id": "3fa2", "behind_seconds": 301}]}, "webhook_behind", "3fa2 is more than 5 minutes"),
    ({"standbys": [{"address": "b:1", "filling_seconds": 301}]}, "standby_behind", "at b:1 is still incomplete"),
    (backup(None) | {"last_restore": "2030-01-02T11:59:00.000000Z"}, "backup_old", "no backup since the restore"),
    (backup(None) | {"backup_user_since": "2030-01-02T11:59:00.000000Z"}, "backup_old", "no backup has succeeded"),
    ({"users_expiring": ["anna"]}, "users_expiring", "expire within a week"),
    ({"users_awaiting_keys": ["shop"]}, "keys_missing", "no S3 key since the restore"),
    (backup("2030-01-02T11:59:00.000000Z"), "backup_old", "of 2030-01-02 11:59 UTC, is more than 24 hours old"),
    (versions(3, 4, 3), "upgrade_unfinished", "an older release runs on servers 1, 3"),
    (versions(4, 4, None), "upgrade_unfinished", "it waits for server 3"),
]


def found_in(status):
    return problems_of(with_problems(status))


@pytest.mark.parametrize(("facts", "kind", "text"), CASES)
def test_each_problem_says_what_is_wrong_and_what_to_do(facts: dict[str, Any], kind: str, text: str) -> None:
    (problem,) = found_in(ServerStatus.parse(HEALTHY | facts))
    assert (problem.kind, problem.severity) == (kind, SEVERITIES[kind])
    assert text in str(problem)
    assert problem.advice.endswith(".")


@pytest.mark.parametrize(
    ("facts", "advice"),
    [
        ({}, "Purge kept versions"),
        ({"space": {"locked_rules": 1}}, "--unlock"),
        ({"failure": IMPORTING.message, "failure_code": "importing"}, "If the restore stops"),
    ],
)
def test_the_advice_on_memory_names_only_what_can_be_done(facts: dict[str, Any], advice: str) -> None:
    status = ServerStatus.parse(HEALTHY | facts | {"memory_full": True, "memory_use": {"kept_bytes": 200 << 20}})
    (problem,) = (each for each in found_in(status) if each.kind == "memory_full")
    assert "kept versions 200 MiB" in problem.message
    assert advice in problem.advice


def test_a_partial_opt_in_is_not_taken_for_an_old_release(monkeypatch) -> None:
    monkeypatch.setattr("fileserver.model.health.problems.RELEASED_VERSION", 3)
    (problem,) = found_in(ServerStatus.parse(HEALTHY | versions(3, 4, 3)))
    assert "is enabled on server 2, but not on servers 1, 3" in str(problem)
    assert "Unset QUINTET_UNRELEASED" in problem.advice
    assert found_in(ServerStatus.parse(HEALTHY | versions(3, 4, 3) | {"supported_version": 3})) == [problem]


def test_every_kind_has_a_case() -> None:
    assert {kind for _, kind, _ in CASES} == SEVERITIES.keys()


@pytest.mark.parametrize(
    "facts",
    [
        {},
        {"behind_entries": 1000},
        {"growing_rules": [{"memory_bytes": 5, "disk_bytes": 5}], "memory": {"free_bytes": 5}},
        {"encrypted_disks": True, "servers": [{"id": 1, "encrypted_disks": True}]},
        {"tls_only_buckets": ["b"], "servers": [{"id": 1, "plain_ports": []}]},
        {"disk_wait_seconds": 2.9},
        {"clock_skew_seconds": 1.9},
        certificate(31 * DAY, 3650 * DAY),
        certificate(10 * DAY, 30 * DAY),
        certificate(4, 12),
        disk(31, 300),
        disk(11_000, 1_000_000),
        {"disk": {"free_bytes": None, "size_bytes": None}},
        backup(None),
        backup("2030-01-02T12:01:00.000000Z"),
        backup("2020-01-01T00:00:00.000000Z", 0),
        versions(3, 3, None),
        versions(4, 4, 4),
    ],
)
def test_what_is_normal_is_no_problem(facts: dict[str, Any]) -> None:
    assert with_problems(ServerStatus.parse(HEALTHY | facts)).problems == []


def test_one_problem_does_not_hide_another() -> None:
    status = HEALTHY | {"failure": "left behind", "disk_full": True, "clock_skew_seconds": 60}
    behind, full, skew = found_in(ServerStatus.parse(status))
    assert (behind.kind, full.kind, skew.kind) == ("behind", "disk_full", "clock_skew")
    assert behind.advice == full.advice, "waiting wouldn't help"


def test_a_server_awaits_the_upgrade_only_once_all_support_it() -> None:
    new, old = {"supported_version": 4, "cluster_version": 3}, {"supported_version": 3, "cluster_version": 3}
    assert awaiting_upgrade({1: new, 2: old}) == []
    assert awaiting_upgrade({1: new, 2: new | {"cluster_version": 4}}) == [1]


def test_a_later_release_may_know_more() -> None:
    later = {"kind": "on_fire", "severity": "critical", "message": "it burns", "advice": "Run.", "since": 1}
    assert [*map(str, problems_of(ServerStatus(**HEALTHY, problems=[later])))] == ["it burns. Run."]


@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize(
    ("facts", "advice"),
    [
        ({"bytes": 10 << 20}, "Most of the disk holds other data"),
        ({"bytes": 100 << 20}, "Delete files"),
        ({"space": {"kept_bytes": 100 << 20}}, "Delete files"),
        ({"space": {"history_bytes": 40 << 20, "log_bytes": 40 << 20}}, "Delete files"),
        ({"content": {"disk_bytes": 100 << 20}}, "Delete files"),
        ({"bytes": 10 << 20, "space": {"reserve_bytes": 260 << 20}}, "Delete files"),
        ({"space": {"snapshot_bytes": 60 << 20, "reserve_bytes": 90 << 20}}, "Delete files"),
    ],
)
def test_the_advice_depends_on_what_fills_the_disk(facts: dict[str, Any], advice: str, is_full: bool) -> None:
    (problem,) = found_in(ServerStatus.parse(HEALTHY | disk(8, 300) | facts | {"disk_full": is_full}))
    assert problem.advice.startswith(advice)


def test_deleting_is_not_advised_once_deletes_fail() -> None:
    facts = {"read_only": True, "disk_full": True, "refuses_deletes": True}
    read_only, full = found_in(ServerStatus.parse(HEALTHY | facts))
    assert read_only.advice.startswith("Even deletes and lock renewals fail.")
    assert full.advice.startswith("Enlarge that disk")


@pytest.mark.parametrize("kept_versions", [0, 5])
def test_a_used_up_allowance_says_what_to_purge_or_free(kept_versions: int) -> None:
    space = {"missing_reserve_bytes": 100 << 20, "kept_versions": kept_versions}
    facts = {"read_only": True, "disk_full": True, "allowance_used_up": True, "space": space}
    read_only, full = found_in(ServerStatus.parse(HEALTHY | facts))
    assert "deletes under a retention rule and new idempotency keys fail" in read_only.advice
    assert "once 132 MiB are free" in full.advice
    assert ("quintet-fs purge" in full.advice) == bool(kept_versions)


def test_a_small_disk_is_asked_for_little_space() -> None:
    facts = {"disk_full": True, "space": {"missing_reserve_bytes": 2 << 20}}
    (problem,) = found_in(ServerStatus.parse(HEALTHY | disk(0, 32) | facts))
    assert "once 3 MiB are free" in problem.advice


@pytest.mark.parametrize("refuses_deletes", [False, True])
def test_the_advised_amount_includes_what_refills_the_blocks_of_root(refuses_deletes: bool) -> None:
    space = {"missing_reserve_bytes": 20 << 20, "root_deficit_bytes": 100 << 20, "kept_versions": 5, "kept_bytes": 500}
    facts = {"disk_full": True, "refuses_deletes": refuses_deletes, "space": space}
    (problem,) = found_in(ServerStatus.parse(HEALTHY | disk(0, 2000) | facts))
    assert "once 152 MiB are free" in problem.advice
    assert "100 MiB of that first refill the blocks that are reserved for root" in problem.advice
    assert "purge" not in problem.advice, "it would destroy versions, and free nothing for the server"


@pytest.mark.parametrize(("kept_mib", "is_advised"), [(4, False), (40, True)])
def test_a_purge_is_advised_only_if_it_frees_enough(kept_mib: int, is_advised: bool) -> None:
    space = {"missing_reserve_bytes": 20 << 20, "kept_versions": 2, "kept_bytes": kept_mib << 20}
    (problem,) = found_in(ServerStatus.parse(HEALTHY | disk(0, 2000) | {"disk_full": True, "space": space}))
    assert ("quintet-fs purge" in problem.advice) == is_advised


def test_a_full_server_needs_space_for_the_content_that_it_lacks() -> None:
    facts = {"disk_full": True, "content": {"missing_bytes": 200 << 20, "unsaved_bytes": 8 << 20}}
    behind, full = found_in(ServerStatus.parse(HEALTHY | disk(0, 2000) | facts))
    assert "once 240 MiB are free" in full.advice
    assert behind.advice == full.advice, "waiting wouldn't help"


def test_a_disk_full_of_protected_versions_names_the_way_out() -> None:
    space = {"kept_bytes": 200 << 20, "locked_rules": 1, "locked_bytes": 150 << 20}
    (problem,) = found_in(ServerStatus.parse(HEALTHY | disk(8, 300) | {"disk_full": True, "space": space}))
    assert "locked retention holds 150 MiB" in problem.message
    assert "--user operator keep PREFIX --unlock" in problem.advice


def test_full_disks_explain_a_silent_standby() -> None:
    facts = {"read_only": True, "standbys": [{"address": "b:1", "behind_seconds": 301}]}
    facts["webhooks"] = [{"id": "3fa2", "behind_seconds": 301}]
    advice = {each.kind: each.advice for each in found_in(ServerStatus.parse(HEALTHY | facts))}
    assert "disks are full" in advice["standby_behind"]
    assert "disks are full" in advice["webhook_behind"]


def test_a_replaced_webhook_passes_on_its_position_before_it_is_removed() -> None:
    (problem,) = found_in(ServerStatus.parse(HEALTHY | {"webhooks": [{"id": "3fa2", "behind_seconds": 301}]}))
    assert problem.advice.index("--set-position") < problem.advice.index("--off --to 3fa2")


def test_a_recent_restore_stands_in_for_a_backup():
    status = ServerStatus.parse({"leader": 1} | backup(None) | {"last_restore": "2030-01-03T11:00:00.000000Z"})
    assert found_in(status) == []


def test_a_replacement_that_damaged_content_holds_up_is_not_told_to_wait() -> None:
    status = ServerStatus.parse({"id": 2, "leader": 1, "awaits_vote": True, "content": {"damaged_files": 1}})
    waiting, damaged = found_in(status)
    assert (waiting.kind, damaged.kind) == ("behind", "content_damaged")
    assert waiting.advice.startswith("First deal with the damaged content")
