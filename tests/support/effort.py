"""How much work tests do. ``bin/test`` has to be quick; ``bin/test thorough`` may take its time.

Use these only for repetitions. A size that a test needs to show its defect must be the same in both.
"""

import os
from collections.abc import Iterable
from typing import Final, TypeVar

import pytest

VARIABLE: Final = "TEST_THOROUGHLY"
IS_THOROUGH: Final = bool(os.environ.get(VARIABLE))

Value = TypeVar("Value")


def effort(usual: Value, *, thorough: Value) -> Value:
    """Choose a number of rounds, seeds or examples."""
    return thorough if IS_THOROUGH else usual


def examples(thorough: int) -> int:
    """Return how many examples Hypothesis tries."""
    return effort(thorough // 4, thorough=thorough)


def slow(*values: object) -> object:
    """Return parameters of a test that only ``bin/test thorough`` runs."""
    return pytest.param(*values, marks=pytest.mark.slow)


def full(*values: object) -> list[object]:
    """Return parameters of a test, one for each value, that ``bin/test`` leaves to ``bin/test full``."""
    return [pytest.param(*(it if isinstance(it, tuple) else (it,)), marks=pytest.mark.full) for it in values]


def first(count: int, values: Iterable[object]) -> list[object]:
    """Return parameters of a test, of which all but the first ones are `slow`."""
    return [
        value if number < count else slow(*value) if isinstance(value, tuple) else slow(value)
        for number, value in enumerate(values)
    ]
