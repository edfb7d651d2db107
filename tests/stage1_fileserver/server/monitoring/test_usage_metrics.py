"""Anybody can ask for the metrics of rules and quotas, so they have to stay cheap."""

from __future__ import annotations

from fileserver.model.quotas import Quota
from fileserver.server.backend.rankings import QUOTAS_PER_STEP, FullestQuotas, Rankings
from fileserver.server.monitoring.usage_metrics import usage_metrics
from fileserver.server.service.accounting.user_counts import UserCounts
from tests.support.store.commands import new_store, run, write
from tests.support.store.costs import lines_of
from tests.support.store.many_users import store_with
from tests.support.store.retention import keep


def test_nested_rules_do_not_each_go_through_the_kept_versions() -> None:
    def lines_with(versions: int) -> int:
        store = new_store()
        run(store, *[keep(b"a" * length) for length in range(1, 30)], *[write(b"a" * 30, b"x")] * (versions + 1))
        metrics = []
        lines = lines_of(lambda: metrics.extend(usage_metrics(store, UserCounts(), Rankings(), with_names=True)))
        (kept,) = (each for each in metrics if each.name == "quintet_rule_kept_versions")
        assert [sample.value for sample in kept.samples] == [versions] * 29
        return lines

    assert lines_with(3000) < 1.2 * lines_with(300)


def test_many_quotas_are_ranked_over_several_scrapes() -> None:
    store, fullest = new_store(), Rankings(ranked_max=200)

    def used_files() -> dict[str, float]:
        metrics = usage_metrics(store, UserCounts(), fullest, with_names=True)
        (used,) = (each for each in metrics if each.name == "quintet_quota_used_files")
        return {sample.labels["quota"]: sample.value for sample in used.samples if sample.value}

    for number in reversed(range(500)):
        store.set_quota(Quota(b"%03d/" % number, 0, 10))
    run(store, write(b"150/a", b""), write(b"499/a", b""))
    first, both = {"150/": 1}, {"150/": 1, "499/": 1}
    assert [used_files() for _ in range(4)] == [first, first, both, both]
    store.set_quota(Quota(b"150/", 0, 0))
    assert used_files() == {"499/": 1}


def test_many_users_are_ranked_over_several_scrapes() -> None:
    store, counts, rankings = store_with(users=500), UserCounts(), Rankings(ranked_max=200)
    counts.reads[b"admin"] = 7

    def reads() -> dict[str, float]:
        metrics = usage_metrics(store, counts, rankings, with_names=True)
        (requests,) = (each for each in metrics if each.name == "quintet_user_requests")
        return {sample.labels["user"]: sample.value for sample in requests.samples if sample.value}

    assert [reads() for _ in range(4)] == [{}, {}, {"admin": 7}, {"admin": 7}]


def test_the_fullest_of_many_quotas_is_found_in_steps() -> None:
    store = new_store()
    fullest = FullestQuotas(store)
    assert fullest.ratio() == 0
    store.set_quota(Quota(b"y/", 10, 100))
    store.set_quota(Quota(b"z/", 100, 2))
    run(store, write(b"y/a", b"123456789"), write(b"z/a", b""))
    assert fullest.ratio() == 0.9

    for number in range(QUOTAS_PER_STEP):
        store.set_quota(Quota(b"%03d/" % number, 0, 10))
    fullest.search()
    fullest.search()
    assert fullest.ratio() == 0.9
    store.set_quota(Quota(b"y/", 0, 0))
    assert fullest.ratio() == 0.5
