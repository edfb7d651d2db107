"""``bin/bench recommended``."""

import pytest

from lab.bench.measurements.recommended import measure_recommended
from lab.bench.measurements.rounds import MeasureOptions


@pytest.mark.slow
@pytest.mark.timeout(280)
def test_each_case_is_compared_with_a_simpler_one(tmp_path):
    table = measure_recommended(tmp_path, MeasureOptions(seconds=0.2, rounds=1, servers=1, tell=print), 1 << 20)
    cases = (
        "per second",
        "--days 30",
        "--versions 3",
        "due version",
        "idle leader",
        "has two",
        "deletes 1,000 versions",
    )
    for case, row in zip(cases, table.rows, strict=True):
        assert case in row[0]
        assert float(row[table.header.index("ratio")]) != 0
