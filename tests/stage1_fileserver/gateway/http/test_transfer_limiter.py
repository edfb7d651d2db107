"""The slots of transfers, and what the operator sees of them."""

from __future__ import annotations

import random
from collections import Counter
from functools import partial

import pytest

from fileserver.gateway.http.overload import LOG_SECONDS, Eviction, Overload
from fileserver.gateway.http.transfer_limiter import TransferLimiter, TransferLimiters
from fileserver.host.ports.pre_auth_limiter import PreAuthLimiter


def slots_of_one_user(limiter: TransferLimiter) -> int:
    return sum(1 for _ in iter(partial(limiter.try_take, "anna"), False))


@pytest.mark.parametrize("gibibytes", [3.7, 8, 24])
def test_a_user_of_a_large_machine_gets_a_large_transfer_for_each_8_mib(
    gibibytes: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("resource.getrlimit", lambda _: (65536, 65536))
    memory_bytes = int(gibibytes * 2**30)
    for limiter in TransferLimiters.for_memory(memory_bytes):
        assert slots_of_one_user(limiter) >= memory_bytes // (8 << 20)


def test_users_take_turns_and_keep_their_order() -> None:
    limiter = TransferLimiter("uploads", 2, waiting_max=100)
    granted = []
    assert limiter.try_take("anna")
    assert not limiter.try_take("anna")
    assert limiter.try_take("ben")
    for name in ("carl 1", "carl 2", "dora 1"):
        assert limiter.try_queue(name.split()[0], partial(granted.append, name))
    for user in ("anna", "carl", "dora"):
        limiter.give_back(user)
    assert granted == ["carl 1", "dora 1", "carl 2"]


@pytest.mark.parametrize("seed", range(10))
def test_no_slot_is_lost_or_left_unused_while_somebody_could_take_it(seed: int) -> None:
    chance = random.Random(seed)
    limiter = TransferLimiter("uploads", 6, waiting_max=20)
    holders = []
    waiters = {}

    def grant(number: int) -> None:
        holders.append(waiters.pop(number)[0])

    for number in range(2000):
        user = chance.choice("aaabbc")
        step = chance.random()
        if step < 0.55:
            callback = partial(grant, number)
            if limiter.try_take(user):
                assert all(other != user for other, _ in waiters.values())
                holders.append(user)
            elif limiter.try_queue(user, callback):
                waiters[number] = user, callback
        elif step < 0.9 and holders:
            limiter.give_back(holders.pop(chance.randrange(len(holders))))
        elif waiters:
            limiter.leave_queue(*waiters.pop(chance.choice([*waiters])))
        held = Counter(holders)
        assert len(holders) <= 6
        assert max(held.values(), default=0) <= 3
        assert limiter.waiting_count == len(waiters) <= 20
        assert len(holders) == 6 or all(held[user] == 3 for user, _ in waiters.values())


def test_overload_is_counted_and_logged_once_a_minute(caplog: pytest.LogCaptureFixture) -> None:
    now = 0
    overload = Overload(lambda: now)
    for now in (0, 1, LOG_SECONDS - 1, LOG_SECONDS):  # noqa: B007 - the clock reads it
        overload.count_eviction(Eviction.STALLED)
        overload.count_delay("large_upload")
    assert [each.total for each in caplog.records] == [1, 1, 4, 4]

    limiters = TransferLimiters.for_memory(512 << 20)
    limiters.large_uploads.try_queue("anna", print)
    samples = [each for family in overload.collect(PreAuthLimiter(1), limiters) for each in family.samples]
    assert {(each.name, *each.labels.values()): each.value for each in samples if each.value} == {
        ("quintet_web_evictions_total", "stalled"): 4,
        ("quintet_web_transfers_waiting", "large_upload"): 1,
        ("quintet_web_transfers_delayed_total",): 4,
    }
