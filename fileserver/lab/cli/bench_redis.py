"""``bin/bench redis``: a cluster compared with one Redis server that flushes before it replies."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program, check_writable
from fileserver.lab.bench.measurements.redis import CASES_OF_REDIS, measure_redis
from fileserver.lab.bench.measurements.rounds import MeasureOptions, fresh_cluster, measure_cases
from fileserver.lab.bench.results import cases_table
from fileserver.lab.cli.bench_output import show_tables, tell, write_measured

SERVERS: Final = 5


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--secs", type=FiniteRange(min=0.1), default=2.0, show_default=True, help="Seconds for each round.")
@click.option("--rounds", type=click.IntRange(1, 1000), default=3, show_default=True, help="Rounds; medians are shown.")
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Write the tables to this page.")
def redis(secs: float, rounds: int, page: Path | None) -> None:
    """Compare a cluster of five with one Redis server that flushes its log before it replies.

    Redis has to be installed. It replicates nothing here, and its own benchmark program is its load. So it is an upper
    limit, like one server alone in bin/bench steps.
    """
    check_writable(page)
    alone = measure_redis(secs, rounds, tell)
    with fresh_cluster(SERVERS) as cluster:
        measured = measure_cases(cluster, CASES_OF_REDIS, MeasureOptions(secs, rounds, SERVERS, tell))
    tables = (
        cases_table("Redis, one server, appendfsync always", alone),
        cases_table(f"{SERVERS} servers", measured, alone, "Redis"),
    )
    show_tables(*tables)
    if page is not None:
        text = "\n\n".join(f"{table.title}:\n\n{table.markdown()}" for table in tables)
        write_measured(page, f"bin/bench redis --secs {secs:g} --rounds {rounds}", {"redis": text})
