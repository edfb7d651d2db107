"""The values that describe rules and kept versions."""

from __future__ import annotations

import pytest

from fileserver.model.files import File
from fileserver.model.formats.released.rule_lines import parse_rule_lines, rule_lines
from fileserver.model.keeping.kept import AGE_US_MAX, DAY_US, KeepRule, RuleState, Version, VersionKind
from fileserver.model.keeping.lifecycle import LifecycleRule
from fileserver.model.keeping.rule_set import RuleSet


@pytest.mark.parametrize(("age_us", "days"), [(DAY_US // 2, 0.5), (0, None), (AGE_US_MAX, None)])
def test_a_rule_has_days_unless_it_keeps_for_ever(age_us: int, days: float | None) -> None:
    assert KeepRule(b"s/", RuleState.KEEPING, age_us).days == days


@pytest.mark.parametrize(("since_us", "date_us"), [(0, 5), (9, 9)])
def test_a_version_is_dated_by_when_its_name_got_it(since_us: int, date_us: int) -> None:
    file = File(1, 0, 0, b"", modified_us=5)
    assert Version(b"a", VersionKind.KEPT, file, 1, since_us=since_us).dated_file.modified_us == date_us


def test_the_date_of_a_restore_survives_encoding() -> None:
    text = b"".join(rule_lines(RuleSet(restored_us={b"s/": 7})))
    assert parse_rule_lines(text).restored_us == {b"s/": 7}


def test_the_lifecycle_rules_of_a_bucket_continue_on_the_next_page() -> None:
    first, second = LifecycleRule("first"), LifecycleRule("second")
    pages = [RuleSet(lifecycles={b"s/": [first]}), RuleSet(lifecycles={b"s/": [second], b"t/": [first]})]
    assert RuleSet.joined(pages) == RuleSet([], {b"s/": [first, second], b"t/": [first]}, [], [])
