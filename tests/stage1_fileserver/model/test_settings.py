"""Users and quotas in a backup."""

from __future__ import annotations

import pytest

from fileserver.model.settings import ClusterSettings, why_not_storable
from fileserver.model.users import SETTINGS_BYTES_MAX


def test_lines_that_are_no_settings() -> None:
    with pytest.raises(ValueError, match="neither a user nor a quota"):
        ClusterSettings.parse(b"group anna admin\n")


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (b"user anna admin \nquota 5 0 a/\n", None),
        (b"nonsense\n", "a line describes neither"),
        (b"user " + b"a" * 65 + b" admin \n", "the name or the settings of a user are too long"),
        (b"user anna read " + b"a" * 3 * SETTINGS_BYTES_MAX, "the name or the settings of a user are too long"),
        (b"quota -1 0 a/\n", "a quota is out of range, or its prefix is too long"),
        (b"quota 1 0 " + b"a" * 256, "a quota is out of range, or its prefix is too long"),
    ],
    ids=range(6),
)
def test_settings_that_no_snapshot_could_hold(text: bytes, why: str | None) -> None:
    assert why_not_storable(text) == why


def test_rules_and_the_number_of_their_rows_survive_the_round_trip() -> None:
    text = b'keep 1 5 3 7 8 0 0 0 s/\nlifecycle s/ {"id":"a"}\ngaps 1 2 3 4 s/\ngap 5 6 7 8 s/a\nrows 9\n'
    settings = ClusterSettings.parse(text)
    assert (settings.rows, settings.rule_set.rules[0].versions, settings.encode()) == (9, 3, text)
