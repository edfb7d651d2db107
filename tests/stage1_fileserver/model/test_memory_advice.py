"""The advice on a lack of memory fits its cause."""

import pytest

from fileserver.model.health.memory import describe_use, memory_advice
from fileserver.model.health.status import MemoryUse

REMEDIES = ("Delete files", "Purge", "history_bytes", "restart it", "gateway", "other programs")


def use_of(**mebibytes):
    idle = {"server": 55, "gateway": 35}
    return MemoryUse(**{f"{part}_bytes": size << 20 for part, size in (idle | mebibytes).items()})


@pytest.mark.parametrize(
    ("use", "expected"),
    [
        (use_of(files=200, history=40), ["Delete files"]),
        (use_of(files=20, kept=200), ["Purge"]),
        (use_of(history=170), ["history_bytes"]),
        (use_of(server=280), ["restart it"]),
        (use_of(gateway=250, files=5), ["gateway"]),
        (use_of(other_programs=300), ["other programs"]),
        (use_of(other_programs=150, files=110, history=40), ["Delete files", "other programs"]),
        (use_of(), []),
    ],
)
def test_only_remedies_that_free_much_are_advised(use, expected):
    advice = memory_advice(use)
    assert [each for each in REMEDIES if each in advice] == expected
    assert advice.endswith("the server more memory.")


def test_the_largest_part_is_named_first():
    assert describe_use(use_of(kept=200)) == "kept versions 200 MiB, the server itself 55 MiB, the gateway 35 MiB"
