"""The client and ``fs`` on Windows, apart from ``put`` and ``get``."""

import random
import shutil
import subprocess
import sys
from pathlib import Path

import attrs
import pytest

from fileserver import testing
from fileserver.client import Client
from tests.platforms.wine import windows_path
from tests.support.downloads import ROOT, cached, check

BINARY = b"\r\n\n\x1a\0" + random.Random(1).randbytes(2 << 20) + b"\x1a"


@pytest.fixture
def fs(windows, tmp_path):
    """Run a command that has to succeed, and return its output."""

    def run(*arguments, **options):
        variables = {"XDG_CONFIG_HOME": windows_path(tmp_path / "config")}
        done = windows.fs(*arguments, variables=variables, cwd=tmp_path, **options)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout

    return run


@pytest.mark.quintet(tls={"client_cert": "required"})
def test_an_applications_tests_pass(windows, quintet_cluster, tmp_path):
    tls = quintet_cluster.tls
    variables = {f"QUINTET_{each.upper()}": windows_path(getattr(tls, each)) for each in ("cert", "key", "ca")}
    variables["QUINTET_SERVERS"] = quintet_cluster.servers[0]
    shutil.copy(Path(__file__).with_name("on_windows.py"), tmp_path / "test_application.py")
    arguments = ["-m", "pytest", "--tb=short", "-p", "fileserver.pytest_plugin"]
    done = windows.python(*arguments, variables=variables, cwd=tmp_path)
    assert done.returncode == 0, (done.stdout + done.stderr).decode(errors="replace")


def test_names_and_content_pass_unchanged(fs, quintet_cluster, tmp_path):
    servers = f"--servers={quintet_cluster.servers[0]}"
    (tmp_path / "local.txt").touch()
    assert fs(servers, "write", "*.txt", "~/$PATH %PATH%") == b"1\n"
    fs(servers, "write", "日本語", content=BINARY)
    with Client(quintet_cluster.servers) as client:
        assert client.read("*.txt").content == b"~/$PATH %PATH%"
        assert client.read("日本語").content == BINARY
    assert fs(servers, "read", "日本語") == BINARY
    assert fs(servers, "ls").decode() == "*.txt\n日本語\n"


@pytest.mark.quintet(tls=True)
def test_an_admin_logs_in_with_a_token_file_from_powershell(fs, quintet_cluster, tmp_path):
    (server,) = quintet_cluster.servers
    ca = quintet_cluster.tls.ca
    with Client([server], tls=quintet_cluster.tls, auth=quintet_cluster.operator) as client:
        token = client.users.add("anna", admin=[""])
    (tmp_path / "token").write_text(f"{token}\r\n", "utf-16")
    fs("login", server, "--ca", ca, "--user", "anna", "--token-file", "token")
    assert b"anna" in fs("users")
    assert b"leader" in fs("status")
    assert fs("logout") == b"logged out\n"
    assert list((tmp_path / "config/quintet").iterdir()) == []


@pytest.mark.parametrize("kind", ["file", "pipe", "directory"])
def test_a_backup_is_restored(fs, quintet_cluster, tmp_path, kind):
    servers = f"--servers={quintet_cluster.servers[0]}"
    with Client(quintet_cluster.servers) as client:
        client.write("földer/binary", BINARY)
    piped = b""
    if kind == "file":
        source = tmp_path / "saved"
        source.write_text("an earlier backup")
        (tmp_path / "saved.0123abcd.part").write_text("left by a crash")
        fs(servers, "backup", source, "--overwrite")
        assert list(tmp_path.glob("*.part")) == []
    elif kind == "pipe":
        source = "-"
        piped = fs(servers, "backup", "-")
    else:
        subprocess.check_call([sys.executable, "-m", "fileserver", "fs", servers, "backup", "--into", tmp_path / "all"])
        source = (tmp_path / "all/latest").resolve()
    with testing.cluster() as empty, Client(empty.servers) as client:
        fs("--servers", empty.servers[0], "restore", source, content=piped)
        assert client.read("földer/binary").content == BINARY


@pytest.mark.parametrize("kind", ["clone", "wheel"])
def test_pip_installs_a_working_command(windows, quintet_cluster, tmp_path, kind):
    def download(folder):
        check(sys.executable, "-m", "pip", "install", "--no-compile", "--target", folder, "pip", "hatchling")

    def importing(*folders):
        return {"PYTHONPATH": ";".join(map(windows_path, (*folders, windows.packages)))}

    tools = cached("build-tools", download)
    source = ROOT
    if kind == "wheel":
        build = [sys.executable, "-m", "hatchling", "build", "--target=wheel", "--directory", tmp_path]
        subprocess.run(build, cwd=ROOT, env={"PYTHONPATH": tools}, check=True)
        (source,) = tmp_path.glob("*.whl")
    # Under Wine 8, pip exits early if it can query WMI. Python's platform module works without WMI.
    (tmp_path / "hidden").mkdir()
    (tmp_path / "hidden/_wmi.py").write_text("raise ImportError")
    # The build backend copies the wheel with a function that Wine 8 lacks. Without it, shutil copies by itself.
    (tmp_path / "hidden/sitecustomize.py").write_text("import _winapi; del _winapi.CopyFile2")
    # Without an index, pip fails if the package needs anything beyond the locked dependencies for Windows.
    options = ["--isolated", "--no-index", "--no-build-isolation", "--no-compile", "--no-cache-dir"]
    options += ["--prefix", tmp_path, "--log", "pip.log"]
    variables = importing(tmp_path / "hidden", tools)
    done = windows.python("-m", "pip", "install", *options, source, variables=variables, cwd=tmp_path)
    assert b"Successfully installed quintet" in done.stdout, (done.stdout + done.stderr).decode(errors="replace")
    installed = attrs.evolve(windows, executable=tmp_path / "Scripts/quintet-fs.exe")
    variables = importing(tmp_path / "Lib/site-packages")
    done = installed.python("--servers", quintet_cluster.servers[0], "status", variables=variables, cwd=tmp_path)
    assert b"leader" in done.stdout, done.stderr.decode()


def test_the_other_commands_work(windows, quintet_cluster, tmp_path):
    lines = [
        "mkdir a/",
        "keep a/ --days 1",
        "write a/b 1",
        "incr a/b",
        "versions a/b",
        "log",
        "cp a/b a/c",
        "mv a/c a/d",
        "ls -l a/",
        "info a/b",
        "du",
        "backup saved",
        "rm a/d",
        "restore saved --only a/d --exact",
        "members",
        "verify",
        "top --json",
        "quota",
    ]
    # One process runs them all, because starting Python under Wine is slow.
    code = """if True:
        import sys
        from fileserver.cli.fs import main
        for line in sys.argv[1:]:
            try:
                main(line.split())
            except SystemExit as ended:
                assert not ended.code, line
    """
    done = windows.python("-c", code, *lines, variables={"QUINTET_SERVERS": quintet_cluster.servers[0]}, cwd=tmp_path)
    assert done.returncode == 0, done.stderr.decode()


def test_the_help_loads_every_command(fs):
    assert b"certificates" in fs("--help")


@pytest.mark.parametrize(
    "line",
    [
        "fs lock name -- program --option",
        "fs mount folder/ directory",
        "fs backup --into directory",
        "fs backup --into directory --service",
        "fs refresh",
        "start_cluster",
        "fileserver init",
    ],
)
def test_what_windows_lacks_is_refused_in_one_line(windows, tmp_path, line):
    done = windows.python("-m", "fileserver", *line.split(), cwd=tmp_path)
    assert done.returncode == 2, done.stderr
    (message,) = done.stderr.splitlines()
    assert b"WSL" in message
    assert list(tmp_path.iterdir()) == []
