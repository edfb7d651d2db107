"""The programs of bin/: help, unusable options, and the exit status and message of each error."""

import errno
import json
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from fileserver import __version__
from fileserver.build import full_version
from fileserver.cli import start_cluster
from fileserver.config import Address
from tests.support.checkouts import in_ready_checkout
from tests.support.ports import free_cluster, reserve
from tests.support.programs import invoke, one_line, program, redirected

ROOT = Path(__file__).resolve().parents[3]
PROGRAMS = ("start_cluster", "fileserver", "fs", "bench")


@pytest.mark.full
@pytest.mark.parametrize("name", PROGRAMS)
def test_help_explains_each_program(name: str) -> None:
    done = program(name, "--help")
    assert done.returncode == 0
    assert done.stdout.decode().startswith(f"Usage: bin/{name}")
    assert done.stderr == b""


@pytest.mark.parametrize("command", ["read", "write", "cas", "delete", "append", "touch", "stat", "list", "status"])
def test_help_explains_each_command_of_fs(command: str) -> None:
    assert invoke("fs", command, "--help").stdout.decode().startswith(f"Usage: bin/fs {command}")


@pytest.mark.full
@pytest.mark.parametrize("path", sorted(ROOT.glob("bin/[!_]*")), ids=lambda path: path.name)
def test_every_program_prints_its_version(path: Path, tmp_path: Path) -> None:
    is_for_developers = path.name in ("lock", "test")
    expected = __version__ if is_for_developers else full_version()
    command = [in_ready_checkout(str(path), tmp_path), "--version"]
    assert subprocess.check_output(command, text=True, timeout=60) == f"quintet {expected}\n"


# --------------------------------------------------------------------------------------------- errors


@pytest.mark.parametrize(
    "arguments",
    [
        [],
        ["--config", "x"],
        ["--id", "1"],
        ["--alone", "--id", "1"],
        ["--alone", "--port", "0"],
        ["--config", "x", "--id", "1", "--port", "8080"],
        ["--config", "x", "--id", "1", "--host", "::1"],
        ["--config", "x", "--id", "1", "--listen", "0.0.0.0:8080"],
        ["--alone", "--listen", "::1"],
        ["--nonsense"],
    ],
)
def test_fileserver_refuses_contradictory_options(arguments: list[str]) -> None:
    assert invoke("fileserver", *arguments).returncode == 2


def test_fileserver_reports_an_invalid_configuration(tmp_path: Path, closed_port: Address) -> None:
    path = tmp_path / "cluster.json"
    done = invoke("fileserver", "--config", path, "--id", "1")
    assert (done.returncode, one_line(done)) == (2, f"{path}: No such file or directory")
    path.write_text('{"cluster": "demo", "servers": [], "extra": 1}')
    done = invoke("fileserver", "--config", path, "--id", "1")
    assert (done.returncode, one_line(done)) == (2, f"{path}: extra: is not a key of the configuration")
    path.write_text(f"1 {closed_port.host} {closed_port.port}\n")
    done = invoke("fileserver", "--config", path, "--id", "2")
    why = "there is no server with id 2 (there are 1), and the cluster can't be asked for it: no server answers"
    assert done.returncode == 2
    assert one_line(done).startswith(f"{path}: servers: {why}")


def test_fileserver_reports_a_port_in_use(tmp_path: Path, listening: Address) -> None:
    done = program("fileserver", "--alone", "--port", str(listening.port))
    assert done.returncode == 2
    assert one_line(done) == f"{listening}: port {listening.port} is in use (client port)"
    (tmp_path / "list").write_text(f"1 127.0.0.1 {listening.port}\n")
    done = program("fileserver", "--config", tmp_path / "list", "--id", "1")
    assert done.returncode == 2
    assert one_line(done) == f"{listening}: port {listening.port} is in use (client port of server 1)"


def test_fileserver_reports_an_invalid_host() -> None:
    done = invoke("fileserver", "--alone", "--host", "bad..host")
    assert (done.returncode, one_line(done)) == (
        2,
        "bad..host:8080: 'bad..host' is not a valid host name (client port)",
    )


@pytest.mark.parametrize("number", ["nan", "inf"])
@pytest.mark.parametrize(
    "command",
    [
        ("fs", "list", "--timeout"),
        ("bench", "write", "--secs"),
        ("bench", "write", "--warm"),
        ("bench", "write", "--rate"),
        ("simulate", "--seconds"),
        ("simulate", "--loss"),
        ("torture", "--minutes"),
        ("torture", "--rate"),
    ],
)
def test_times_and_rates_must_be_finite(command: tuple[str, ...], number: str) -> None:
    name, *arguments = command
    if name == "fs":
        arguments.reverse()
        arguments.insert(1, number)
    else:
        arguments.append(number)
    done = invoke(name, *arguments)
    assert done.returncode == 2
    assert number in done.stderr.decode().splitlines()[-1]


def test_a_failed_start_is_logged(tmp_path: Path, listening: Address) -> None:
    """What it printed may be lost."""
    config_file, log_file = tmp_path / "list", tmp_path / "server-1" / "server.log"
    for text in (f"1 127.0.0.1 {listening.port}\n", "1 127.0.0.1\n"):
        config_file.write_text(text)
        why = one_line(program("fileserver", "--config", config_file, "--id", "1"))
        assert log_file.read_text().splitlines()[-1].endswith(f'level=error server=1 event="can\'t serve" why="{why}"')


def test_fileserver_reports_an_unusable_directory(tmp_path: Path) -> None:
    (tmp_path / "list").write_text("1 127.0.0.1 8080\n")
    (tmp_path / "file").write_text("")
    done = invoke("fileserver", "--config", tmp_path / "list", "--id", "1", "--dir", tmp_path / "file" / "below")
    assert done.returncode == 2
    assert "Not a directory" in one_line(done)


def test_fileserver_refuses_the_directory_of_another_server(tmp_path: Path) -> None:
    (tmp_path / "list").write_text("1 127.0.0.1 8080\n2 127.0.0.1 8081\n")
    place = tmp_path / "server-2"
    place.mkdir()
    done = invoke("fileserver", "--config", tmp_path / "list", "--id", "1", "--dir", place)
    line = f"--dir: {place} belongs to another server; use {tmp_path / 'server-1'} for server 1"
    assert (done.returncode, one_line(done)) == (2, line)
    assert list(place.iterdir()) == []


@pytest.mark.parametrize(
    "arguments",
    [
        ("bench", "--dir", "/proc/x"),
        ("bench", "--json-file", "/proc/x"),
        ("bench", "--plot", "/proc/x"),
        ("bench", "suite", "--json", "/proc/x"),
        ("torture", "--artifacts", "/proc/x"),
    ],
)
@pytest.mark.linux("/proc")
def test_an_unwritable_path_is_refused_before_any_work_begins(arguments: tuple[str, ...]) -> None:
    done = invoke(*arguments)
    assert (done.returncode, one_line(done)) == (2, "/proc/x: No such file or directory")


def test_bench_does_not_create_a_mistyped_directory(tmp_path: Path) -> None:
    """It would measure the disk of the parent directory instead."""
    missing = tmp_path / "mistyped"
    done = invoke("bench", "disk", "--dir", missing)
    assert (done.returncode, one_line(done)) == (2, f"--dir: Directory '{missing}' does not exist.")
    done = invoke("bench", "write", "--dir", missing / "data")
    assert (done.returncode, one_line(done)) == (2, f"{missing / 'data'}: No such file or directory")
    assert not missing.exists()


def test_torture_refuses_to_wait_for_more_load_than_it_makes() -> None:
    done = invoke("torture", "--stretch", "--rate", "10")
    assert done.returncode == 2
    assert "raise --rate" in done.stderr.decode()


def test_torture_without_faults_must_be_requested_explicitly() -> None:
    done = invoke("torture", "--faults", "")
    assert done.returncode == 2
    assert "none: no faults" in done.stderr.decode().splitlines()[-1]


@pytest.mark.full
@pytest.mark.parametrize(
    ("status", "module", "arguments"),
    [
        (6, "fileserver.cli.fs", ["--help"]),
        (1, "lab.cli.bench", ["--help"]),
        (1, "fileserver.cli.fileserver", ["--help"]),
        (1, "lab.cli.torture", ["--help"]),
        (1, "lab.cli.simulate", ["--seed", "5", "--trace", "--seconds", "1"]),
        (1, "tests.stage5_evidence.fuzzing.cli", ["parser", "--inputs", "1", "--engine", "own"]),
    ],
)
@pytest.mark.linux("/dev/full")
def test_output_that_cannot_be_written_is_reported_in_one_line(status: int, module: str, arguments: list[str]) -> None:
    done = redirected(">/dev/full", module, *arguments)
    assert (done.returncode, one_line(done)) == (status, "No space left on device")


@pytest.mark.full
def test_a_closed_output_is_reported_in_one_line() -> None:
    done = redirected(">&-", "fileserver.cli.fs", "--help")
    assert (done.returncode, one_line(done)) == (6, "standard output is closed")


@pytest.fixture
def closed_port() -> Iterator[Address]:
    """An address at which nobody listens."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield Address(*bound.getsockname())


@pytest.fixture
def listening() -> Iterator[Address]:
    """An address in use; the ports next to it are free."""
    ports = reserve()
    with socket.create_server(("127.0.0.1", ports.first + 1)) as taken:
        yield Address("127.0.0.1", taken.getsockname()[1])
    ports.release()


def test_start_cluster_reports_a_port_in_use_and_starts_nothing(tmp_path: Path, listening: Address) -> None:
    directory = tmp_path / "data"
    # The port belongs to the second server, so the first could already have started.
    done = invoke("start_cluster", "--dir", directory, "--port", str(listening.port - 1), "--nodes", "2")
    assert done.returncode == 2
    assert one_line(done) == f"{listening}: port {listening.port} is in use (client port of server 2)"
    assert not (directory / "cluster.json").exists()


@pytest.mark.parametrize(
    ("first", "second"), [("127.0.0.1", "localhost"), ("127.0.0.1", "0.0.0.0"), ("0.0.0.0", "127.0.0.1")]
)
def test_start_cluster_reports_two_names_for_one_address(tmp_path: Path, first: str, second: str) -> None:
    config = free_cluster(2)
    taken = config.servers[0].client
    document = json.loads(config.to_json())
    document["servers"][0]["client"] = f"{first}:{taken.port}"
    document["servers"][1]["http"] = f"{second}:{taken.port}"
    (tmp_path / "cluster.json").write_text(json.dumps(document))
    done = invoke("start_cluster", "--dir", tmp_path)
    mine, other = f"{second}:{taken.port} (HTTP port of server 2)", f"{first}:{taken.port} (client port of server 1)"
    assert (done.returncode, one_line(done)) == (2, f"{mine} takes the same port as {other}")


def test_start_cluster_reports_an_unusable_directory(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    for directory in (tmp_path / "file", tmp_path / "file" / "below"):
        done = invoke("start_cluster", "--dir", directory)
        assert done.returncode == 2
        assert one_line(done).startswith(f"{directory}: ")
        assert "not a directory" in one_line(done).lower()


def test_start_cluster_refuses_an_invalid_configuration(tmp_path: Path) -> None:
    path = tmp_path / "cluster.json"
    path.write_text("{")
    done = invoke("start_cluster", "--dir", tmp_path)
    assert done.returncode == 2
    assert one_line(done).startswith(f"{path}: is not JSON")


@pytest.mark.parametrize(
    ("option", "value", "line"),
    [
        ("--port", "65000", "port: 65000 is more than 64531: the last of 5 peer ports is 66004"),
        ("--host", "not a host", "host: 'not a host' is not a valid host name or address"),
        ("--host", "192.0.2.1", "192.0.2.1:8080: Cannot assign requested address (client port of server 1)"),
    ],
)
def test_start_cluster_reports_an_unusable_address(tmp_path: Path, option: str, value: str, line: str) -> None:
    done = invoke("start_cluster", "--dir", tmp_path, option, value)
    assert (done.returncode, one_line(done)) == (2, line)


@pytest.mark.parametrize("arguments", [("start_cluster", "--dir", ""), ("fileserver", "--id", "1", "--config", "")])
def test_an_empty_path_is_not_the_current_directory(arguments: tuple[str, ...]) -> None:
    done = invoke(*arguments)
    assert (done.returncode, one_line(done)) == (2, f"{arguments[-2]}: The path is empty.")


@pytest.mark.parametrize("command", ["check", "recover"])
def test_an_unreachable_directory_is_not_called_missing(
    command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory = str(tmp_path / "server-1")
    stat = os.stat

    def refuse(path, **options):
        if str(path).startswith(directory):
            raise PermissionError(errno.EACCES, "Permission denied", directory)
        return stat(path, **options)

    monkeypatch.setattr(os, "stat", refuse)
    monkeypatch.setattr(Path, "is_dir", os.path.isdir)  # Python 3.14 hides errors in this way.
    assert f"{directory}: Permission denied" in one_line(invoke("fileserver", command, directory))


def test_an_unreadable_directory_is_reported_in_one_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """os.access is replaced, because root may read everything."""
    monkeypatch.setattr(os, "access", lambda _path, wanted: wanted != os.R_OK)
    done = CliRunner().invoke(start_cluster.main, ["--dir", str(tmp_path)])
    refusal = f"{tmp_path}: Permission denied: run this with sudo, or as its owner"
    assert (done.exit_code, done.output) == (2, f"--dir: {refusal}\n")
    for command in ("check", "recover"):
        assert one_line(invoke("fileserver", command, tmp_path)) == f"DIR: {refusal}"


@pytest.mark.linux("bin/bench")
def test_bench_reports_an_unreachable_server() -> None:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))  # and never listens
        address = f"127.0.0.1:{bound.getsockname()[1]}"
        done = program("bench", "--servers", address, "--secs", "0.1")
    assert (done.returncode, one_line(done)) == (1, f"{address}: Connection refused")
