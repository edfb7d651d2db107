"""``bin/bench`` and ``bin/bench suite``: what they print, and short runs of both."""

import json
from array import array
from io import StringIO
from pathlib import Path
from xml.etree import ElementTree

import attrs
import pytest
from click.testing import CliRunner
from rich.console import Console

from fileserver.config import Address
from lab.bench.cases import CASES, READ_64, WRITE_64, CaseResult, Measured
from lab.bench.load.load import Load
from lab.bench.load.outcome import Interval, Outcome
from lab.bench.measurements.growth import GROWTH
from lab.bench.measurements.rounds import Comparison
from lab.bench.results import GrowthResult, SuiteResults
from lab.cli.bench import measure_one
from lab.cli.bench_output import ProgressLine, describe, remarks
from lab.cli.bench_suite import NAMES, suite
from lab.pages import write_part
from tests.support.cli.bench import run_bench

ROUND = Measured(
    per_second=1000.0, p50_us=500, p99_us=1500, server_us=20.0, generator_us=5.0, errors=0, busiest_thread_us=9.0
)


def test_each_figure_has_its_own_median() -> None:
    rounds = (ROUND, attrs.evolve(ROUND, per_second=10.0, p99_us=9000), attrs.evolve(ROUND, p50_us=1, errors=2))
    median = CaseResult("x", rounds).median
    assert median == attrs.evolve(ROUND, errors=2)
    assert CaseResult("x", rounds).to_json()["median"]["per_second"] == 1000.0


def test_the_figures_of_an_outcome() -> None:
    latencies = (array("L", range(1, 101)), array("L"))
    outcome = Outcome(2.0, [Interval(0, latencies)], server_cpu_us=2000, generator_cpu_us=500, stolen_share=0.25)
    outcome.errors["ERR_BUSY"] += 3
    assert Measured.of(outcome) == Measured(50.0, 50, 99, server_us=20.0, generator_us=5.0, errors=3, stolen_share=0.25)
    outcome.server_cpu_us = None
    assert Measured.of(outcome).server_us == 0.0


def test_remarks_below_the_table() -> None:
    load = Load(servers=(Address("a", 1), Address("b", 2)), rate=1000.0)
    assert describe(load) == (
        "64 clients, 1 in flight each, 0 % reads, 256 random bytes, 10,000 names, 1,000 requests due per second, "
        "2 servers"
    )
    assert describe(load.at([Address("a", 1)])).endswith("1 server")
    assert "256 bytes of x.txt," in describe(attrs.evolve(load, sample=Path("x.txt")))
    latencies = (array("L", [5] * 100), array("L"))
    outcome = Outcome(1.0, [Interval(0, latencies)], unsent=7, server_cpu_us=2000, generator_cpu_us=950_000)
    outcome.busiest_thread_cpu_us = 800
    assert remarks(load, outcome) == [
        "CPU time of all servers: 20.0 us per operation",
        "CPU time of their busiest thread: 8.0 us per operation, 0% of a core",
        "CPU time of this program: 9500.0 us per operation, 95% of a core",
        "this program may limit the throughput: run several of them at once, with --keep, to find out",
        "rate: 1,000 requests per second were due, 100 were answered",
        "rate NOT reached: 7 requests were due but not sent, as no client was free",
    ]
    outcome.stolen_share = 0.009
    assert len(remarks(load, outcome)) == 6
    outcome.stolen_share = 0.17
    assert remarks(load, outcome)[4] == "other virtual machines took 17% of this machine's CPU time (steal)"
    assert remarks(load, Outcome()) == ["no request was successful"]


def test_the_progress_line() -> None:
    latencies = (array("L", [5000] * 100), array("L"))
    outcome = Outcome(intervals=[Interval(number * 100_000, latencies) for number in range(12)])
    stream = StringIO()
    with ProgressLine(Console(file=stream, force_terminal=True), 2.0) as line:
        line.update(outcome, -0.5)
        line.update(outcome, 1.0)
        line.update(outcome, 1.1)
        line.update(outcome, 2.5)
    assert stream.getvalue().split("\r\x1b[K") == [
        "",
        "warming up, 0.5 s",
        "1.0 of 2 s: 1,000 op/s, p99 5.00 ms, 0 errors",
        "waiting for the last replies, 0.5 s",
        "",
    ]


@pytest.mark.parametrize(
    ("normal", "strained", "is_ok"), [(100.0, 90.0, True), (100.0, 80.0, False), (100.0, 120.0, True)]
)
def test_comparisons(normal: float, strained: float, is_ok: bool) -> None:
    rounds = [attrs.evolve(ROUND, per_second=normal * speed) for speed in (1.0, 2.0, 3.0)]
    others = [attrs.evolve(ROUND, per_second=strained * speed) for speed in (1.0, 2.0, 9.0)]
    result = Comparison(rounds, others).result("x", "under strain", 0.15)
    assert result.is_ok is is_ok
    median, highest = strained / normal - 1, 3 * strained / normal - 1
    assert result.value == f"{median:+.1%} of 200 op/s (turns from {median:+.0%} to {highest:+.0%})"
    others[0] = attrs.evolve(others[0], errors=1)
    assert not Comparison(rounds, others).result("x", "under strain", 0.5).is_ok


def test_what_a_strain_adds_to_the_cpu_time() -> None:
    normal = [attrs.evolve(ROUND, server_us=each) for each in (10.0, 20.0, 30.0)]
    strained = [attrs.evolve(ROUND, server_us=each) for each in (11.0, 20.0, 90.0)]
    assert Comparison(normal, strained).cpu_growth == pytest.approx(0.1)


def test_a_case_connects_to_the_leader_or_to_all_servers() -> None:
    leader, other = Address("a", 1), Address("b", 2)
    assert WRITE_64.name == "write-64"
    assert READ_64.name == "read-64"
    assert WRITE_64.at(leader, [leader, other], 2.0).servers == (leader,)
    spread = next(case for case in CASES if case.any_server)
    assert spread.at(leader, [leader, other], 2.0).servers == (leader, other)
    assert spread.at(leader, [other], 2.0).seconds == 2.0


def growth(*, is_ok: bool, errors: int = 0) -> GrowthResult:
    return GrowthResult(name="memory", what="a | b", value="3 KiB", limit="2 KiB", is_ok=is_ok, errors=errors)


def test_tables() -> None:
    results = SuiteResults(5, (CaseResult("write-1", (ROUND,)),), (growth(is_ok=False, errors=1),), ())
    tables = results.tables()
    assert list(tables) == ["suite: cases", "suite: growth"], "those that aren't empty"
    assert tables["suite: cases"].markdown().splitlines() == [
        (
            "| case | op/s | p50 ms | p99 ms | server CPU us/op | generator CPU us/op | stolen | errors |"
            " busiest thread us/op |"
        ),
        "| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |",
        "| write-1 | 1,000 | 0.50 | 1.50 | 20.0 | 5.0 | 0% | 0 | 9.0 |",
    ]
    assert tables["suite: growth"].markdown().splitlines()[2] == "| a \\| b | 3 KiB | 2 KiB | NOT, 1 errors |"
    assert json.loads(json.dumps(results.to_json()))["growth"][0]["limit"] == "2 KiB"


def test_cases_are_compared_with_one_server_alone() -> None:
    alone = CaseResult("write-1", (attrs.evolve(ROUND, per_second=8_000.0, server_us=2.5),))
    results = SuiteResults(5, (CaseResult("write-1", (ROUND,)),), (), (), (alone,))
    header, _, row = results.tables()["suite: cases"].markdown().splitlines()
    assert "| errors | op/s, share of one server alone | server CPU, multiple of one server alone | busiest" in header
    assert row.endswith("| 0 | 12% | 8.0 | 9.0 |")
    assert results.to_json()["ceilings"][0]["name"] == "write-1"


def test_errors_and_exceeded_limits_are_failures() -> None:
    bad_case = CaseResult("write-1", (attrs.evolve(ROUND, errors=1),))
    assert SuiteResults(5, (CaseResult("write-1", (ROUND,)),), (growth(is_ok=True),), ()).is_good()
    assert not SuiteResults(5, (), (growth(is_ok=False),), ()).is_good()
    assert not SuiteResults(5, (bad_case,), (), ()).is_good()
    assert not SuiteResults(5, (), (), (bad_case,)).is_good()


def test_parts_of_a_page(tmp_path: Path) -> None:
    page = tmp_path / "folder" / "page.md"
    write_part(page, "one", "first")
    write_part(page, "two", "second")
    write_part(page, "one", "third \\1")
    assert page.read_text() == (
        "<!-- one: begin -->\nthird \\1\n<!-- one: end -->\n\n<!-- two: begin -->\nsecond\n<!-- two: end -->\n"
    )


def test_every_name_can_be_asked_for() -> None:
    assert set(GROWTH) <= set(NAMES)
    assert len(NAMES) == len(set(NAMES))


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (["--servers", ","], "--servers names no server"),
        (["read", "--read-percent", "5"], "--read-percent is for mixed loads, not for read"),
        (["--servers", "localhost:1", "--nodes", "3"], "--nodes and --dir are for a cluster that bin/bench starts"),
        (["--rate", "0"], "'--rate': 0.0 is not in the range"),
        (["--contents", "/dev/null"], "--contents: /dev/null has no contents"),
        (["append"], "'append' is not one of 'write', 'read', 'mixed'"),
    ],
)
def test_usage_errors(arguments: list[str], says: str) -> None:
    done = CliRunner().invoke(measure_one, arguments)
    assert done.exit_code == 2
    assert says in done.output


@pytest.mark.parametrize("only", ["write-2", ",", "write-1,nothing"])
def test_unknown_cases_are_usage_errors(only: str) -> None:
    done = CliRunner().invoke(suite, ["--only", only])
    assert done.exit_code == 2
    assert "is not one of write-1, write-16" in done.output


def test_an_unwritable_file_is_reported_before_the_measurement(tmp_path: Path) -> None:
    done = run_bench("--servers", "127.0.0.1:1", "--json-file", tmp_path / "no" / "file")
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr == f"{tmp_path}/no/file: No such file or directory\n"


@pytest.mark.slow
def test_a_run_with_its_own_cluster(tmp_path: Path) -> None:
    """Two servers, and every kind of output."""
    picture, file = tmp_path / "picture.svg", tmp_path / "result.json"
    options = ("--read-percent", "50", "--rate", "100", "--secs", "0.5", "--warm", "0.1", "--files", "10", "--json")
    done = run_bench(*options, "--nodes", "2", "--json-file", file, "--plot", picture)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert result == json.loads(file.read_text())
    assert (result["kind"], result["read_percent"], result["rate"]) == ("mixed", 50, 100.0)
    assert result["server_cpu_us_per_operation"] > result["generator_cpu_us_per_operation"] > 0
    assert result["busiest_thread_cpu_us_per_operation"] > 0
    assert result["total"]["operations"] == sum(point["operations"] for point in result["series"]) > 0
    assert ElementTree.fromstring(picture.read_text()) is not None
    assert "starting 2 servers" in done.stderr


@pytest.mark.slow
def test_a_suite(tmp_path: Path) -> None:
    """Two servers, two cases, and the costs of numbered writes, an idle cluster and the Python clients."""
    page, file = tmp_path / "performance.md", tmp_path / "result.json"
    only = "write-1,read-64-any-server,once,idle-cpu,python-client"
    options = ("--secs", "0.2", "--rounds", "1", "--only", only, "--servers-count", "2")
    done = run_bench("suite", *options, "--write", page, "--json", file)
    assert done.returncode in (0, 1), done.stderr
    result = json.loads(file.read_text())
    assert [each["name"] for each in result["cases"]] == ["write-1", "read-64-any-server"]
    assert all(each["median"]["per_second"] > 0 and each["median"]["errors"] == 0 for each in result["cases"])
    assert [each["name"] for each in result["growth"]] == [*["once"] * 4, "idle-cpu", *["python-client"] * 4]
    assert not any(each["errors"] for each in result["growth"])
    assert {(each["limit"], each["is_ok"]) for each in result["growth"][:4]} == {("none", True)}
    assert "| read-64-any-server |" in page.read_text()
    assert f"`bin/bench suite --secs 0.2 --rounds 1 --servers-count 2 --only {only}`" in page.read_text()
