"""``bin/fileserver init`` and ``--check-config``, without a running server."""

import errno
import fcntl
import os
import shutil
import signal
import socket
import ssl
import subprocess
import sys
from hashlib import sha256

import pytest

from fileserver.config import Address
from fileserver.model.access.join_tokens import JoinToken
from fileserver.setup import founding
from tests.support.prepared_servers import Site
from tests.support.processes import Process
from tests.support.programs import invoke, one_line, typed


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setattr("fileserver.setup.peer_port.DIAL_SECONDS", 0)
    with Site(tmp_path) as site:
        yield site


@pytest.fixture
def machine(site):
    return site.machines[0]


def contents(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_what_init_prints_and_writes(machine):
    machine.directory.mkdir(mode=0o755)
    (machine.directory / "lost+found").mkdir()
    admin, join, login, page, s3, start = machine.prepare("init").stdout.decode().splitlines()
    assert page.startswith("web page (sign in as admin to create a bucket): https://")
    assert s3.startswith("S3: https://")
    pin = sha256(ssl.PEM_cert_to_DER_cert((machine.directory / "ca.pem").read_text())).hexdigest()
    assert login.endswith(f"bin/fs login {machine.address} --user admin --fingerprint sha256:{pin}")
    assert start.endswith(f"bin/fileserver --dir {machine.directory}")
    assert {(machine.directory / name).stat().st_mode & 0o077 for name in ("ca.key", "server.pem", "server-1")} == {0}
    for label, line in (("admin token: ", admin), ("join token: ", join)):
        assert line.startswith(label)
        assert not any(line.removeprefix(label).encode() in each for each in contents(machine.directory).values())
    assert invoke("fileserver", "check", machine.directory).returncode == 0


@pytest.mark.parametrize("exists", [False, True])
def test_other_users_cannot_replace_the_authority_whatever_the_umask(machine, exists):
    before = os.umask(0)
    try:
        if exists:
            (machine.directory / "deeper").mkdir(parents=True)
        assert machine.prepare("init", "--dir", machine.directory / "deeper").returncode == 0
    finally:
        os.umask(before)
    paths = *machine.directory.glob("*/*"), machine.directory / "deeper", *(() if exists else (machine.directory,))
    assert [path for path in paths if path.stat().st_mode & 0o022] == []


def test_the_certificate_names_the_aliases(machine):
    assert b"'files:80' is not a host" in machine.prepare("init", "--alias", "files:80").stderr
    assert machine.prepare("init", "--alias", "files.example.com").returncode == 0
    certificate = (machine.directory / "server.pem").read_text().partition(ssl.PEM_FOOTER)
    assert b"files.example.com" in ssl.PEM_cert_to_DER_cert("".join(certificate[:2]))


def test_running_it_again_changes_nothing(site, machine):
    site.found()
    before = contents(machine.directory)
    again = machine.prepare("init")
    assert (again.returncode, b"token" in again.stdout) == (0, False)
    assert machine.prepare("join", site.join_token).returncode == 0
    assert f"has server 1 at {machine.address}" in one_line(machine.prepare("init", "--port", "1234"))
    other = site.machines[1].prepare("init").stdout.decode().splitlines()[1].split()[-1]
    assert "has a server of another cluster" in one_line(machine.prepare("join", other))
    assert contents(machine.directory) == before


@pytest.mark.parametrize("name", ["server-2", "cluster.json", "ca.key", "holiday.jpg"])
def test_a_used_directory_stays_as_it_is(machine, name):
    machine.directory.mkdir()
    (machine.directory / name).write_text("1 127.0.0.1 8080")
    assert f"is in use, since it has {name}: move it away" in one_line(machine.prepare("init"))
    assert contents(machine.directory) == {machine.directory / name: b"1 127.0.0.1 8080"}


@pytest.mark.parametrize("files", [{"unfinished": "notes"}, {"unfinished": "", "holiday.jpg": ""}])
def test_a_file_that_happens_to_be_named_like_the_marker(machine, files):
    machine.directory.mkdir()
    for name, text in {"ca.key": "of another authority", **files}.items():
        (machine.directory / name).write_text(text)
    before = contents(machine.directory)
    assert f"is in use, since it has {[*files][-1]}" in one_line(machine.prepare("init"))
    assert contents(machine.directory) == before


@pytest.mark.parametrize(
    ("options", "why"),
    [
        (("--host", "0.0.0.0"), "isn't a name or address that other machines can use"),
        (("--host", "10.0.0.1:8080"), "--port has the port"),
        (("--host", "192.0.2.1"), "choose another --port or --host, or add --listen '*' behind a NAT"),
        (("--port", "65000"), "choose one up to 64535"),
        (("--admin-token-file", "/dev/null"), "--admin-token-file"),
    ],
)
def test_mistakes(machine, options, why):
    done = machine.prepare("init", *options)
    assert (done.returncode, machine.directory.exists()) == (2, False)
    assert why in one_line(done)


@pytest.mark.parametrize(
    ("token", "status"), [("admin", 2), ("0" * 40, 2), ("c5e1b7 09d4f2a8e63b71f0", 2), ("c5e1b709d4f2a8e63b71f0", 0)]
)
def test_a_chosen_admin_token_has_to_be_strong(machine, tmp_path, token, status):
    (tmp_path / "token").write_text(f"{token}\n")
    done = machine.prepare("init", "--admin-token-file", tmp_path / "token")
    assert (done.returncode, machine.directory.exists(), b"openssl rand" in done.stderr) == (
        status,
        not status,
        bool(status),
    )


def test_a_token_in_the_place_of_its_file_is_not_quoted(machine):
    token = JoinToken(bytes(16), bytes(36), (Address.parse(machine.address),)).text()
    why = one_line(machine.prepare("join", "--token-file", token))
    assert ("no such file" in why, token in why) == (True, False)


def join_on_a_terminal(machine, keys):
    """Press keys once ``join`` has asked. Return its exit status, and what the terminal shows after the prompt."""
    options = "--dir", str(machine.directory), "--host", "127.0.0.1", "--port", str(machine.port)
    status, shown = typed(keys, "fileserver", "join", *options, prompt=b"Join token: ")
    return status, shown.removeprefix("Join token: ").strip()


@pytest.mark.parametrize(("keys", "why"), [(b"\n", "is empty"), (b"\x04", "is empty"), (b"quintet1a\n", "incomplete")])
def test_a_wrong_answer_to_the_prompt_leaves_nothing(machine, keys, why):
    status, shown = join_on_a_terminal(machine, keys)
    assert (status, why in shown, "quintet1a" in shown, machine.directory.exists()) == (2, True, False, False)


@pytest.mark.full
def test_join_asks_for_the_token_until_the_directory_is_prepared(site):
    site.found().start()
    status, shown = join_on_a_terminal(site.machines[1], f" {site.join_token} \n".encode())
    assert (status, shown.startswith("joined as server 2"), site.join_token in shown) == (0, True, False)
    status, shown = join_on_a_terminal(site.machines[1], b"")
    assert (status, "is prepared already" in shown) == (0, True)


def test_join_does_not_wait_for_a_token_in_a_script(machine):
    done = machine.prepare("join")
    assert (done.returncode, "use --token-file" in one_line(done), machine.directory.exists()) == (2, True, False)


def test_errors_name_the_installed_program_and_leave_paths_alone(machine, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["quintet-fileserver"])
    assert one_line(machine.prepare("join", "quintet1")).endswith("get a new one with quintet-fs members invite")
    (used := tmp_path / "members invite").mkdir()
    (used / "notes").touch()
    assert one_line(machine.prepare("init", "--dir", used)).startswith(f"{used} is in use")


def test_options_before_the_command_are_not_ignored(machine, tmp_path):
    options = "--dir", machine.directory, "--host", "127.0.0.1", "--port", str(machine.port)
    done = invoke("fileserver", "--dir", tmp_path / "meant", "init", *options)
    assert (b"put the options after the word init" in done.stderr, machine.directory.exists()) == (True, False)


def test_a_full_disk_leaves_nothing(machine, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(founding.new_cluster, "record", full)
    assert "No space left" in one_line(machine.prepare("init", "--dir", machine.directory / "deeper"))
    assert not machine.directory.exists()


def test_no_server_starts_after_a_crash_until_init_has_run_again(site, machine):
    site.found()
    (machine.directory / "unfinished").touch()
    assert "run that command again" in one_line(invoke("fileserver", "--dir", machine.directory))
    assert b"admin token" in machine.prepare("init").stdout
    assert (machine.directory / "ca.pem").read_bytes() != site.tls.ca.read_bytes()


@pytest.mark.full
@pytest.mark.usefixtures("new_processes")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_join_fails_and_leaves_nothing(machine, number):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(60)
        token = JoinToken(bytes(16), bytes(36), (Address(*silent.getsockname()),)).text()
        options = "--dir", str(machine.directory), "--host", "127.0.0.1", "--port", str(machine.port)
        # The tests may run as a background job, whose children ignore SIGINT.
        code = "import signal, fileserver.cli.__main__ as m; signal.signal(2, signal.default_int_handler); m.main()"
        with Process(
            [sys.executable, "-c", code, "fileserver", "join", token, *options], stderr=subprocess.PIPE
        ) as job:
            with silent.accept()[0]:
                job.send_signal(number)
            (line,) = job.communicate(timeout=60)[1].decode().splitlines()
    assert (job.returncode, machine.directory.exists()) == (1, False)
    assert line == f"interrupted while preparing {machine.directory}: run this command again"


def test_two_at_once(machine):
    machine.directory.mkdir()
    descriptor = os.open(machine.directory, os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    assert "another init or join is preparing" in one_line(machine.prepare("init"))
    os.close(descriptor)


def test_a_directory_that_was_never_prepared(tmp_path):
    assert "prepare it with init or join" in one_line(invoke("fileserver", "--dir", tmp_path))
    assert not any(tmp_path.iterdir())


def test_check_config(site, machine):
    def check():
        return invoke("fileserver", "--dir", machine.directory, "--check-config")

    site.found().configure(http_hosts=["files.example.com"])
    before = contents(machine.directory)
    assert check().stdout.decode() == f"{machine.directory / 'cluster.json'} is valid\n"
    assert contents(machine.directory) == before

    tls = {"cert": "server.pem", "ca": "ca.pem"}
    machine.configure(tls=tls | {"http": {"cert": "web.pem"}})
    assert "tls.http.cert" in one_line(check())
    shutil.copy(machine.directory / "server.pem", machine.directory / "web.pem")
    assert check().returncode == 0
    machine.configure(tls=tls | {"key": "server.key"})
    assert 'authority_key: needs "tls" for the peer port, without "key"' in one_line(check())
    machine.configure(tls=tls, authority_key="server.pem")
    assert "isn't the key of a certificate" in one_line(check())
    machine.configure(audit_logs=True)
    assert (check().returncode, "audit_logs" in one_line(check())) == (2, True)


def test_check_config_without_an_id(tmp_path):
    (tmp_path / "servers").write_text("1 127.0.0.1 8080\n2 127.0.0.1 8081\n")
    assert invoke("fileserver", "--config", tmp_path / "servers", "--check-config").returncode == 0
    assert [path.name for path in tmp_path.iterdir()] == ["servers"]


@pytest.mark.full
@pytest.mark.usefixtures("new_processes")
def test_clients_and_plain_servers_do_not_import_cryptography():
    modules = "client testing cli.fs cli.fileserver cli.fs_commands.admin.members"
    code = "".join(f"import fileserver.{each}; " for each in modules.split()) + "import sys; print(*sys.modules)"
    assert "cryptography" not in subprocess.check_output([sys.executable, "-c", code], text=True).split()


@pytest.mark.full
def test_running_it_again_refuses_options_that_it_would_ignore(site, machine, tmp_path):
    token = tmp_path / "token"
    token.write_text("0f3c9a1be47d52866d1c0b7a9e34f218")
    options = "--alias", "Files.example.com", "--certificate-lifetime", "7d", "--admin-token-file", token
    site.found(*options).start()
    machine.wait_for_voters(1)
    assert machine.prepare("init", *options).returncode == 0
    assert machine.prepare("init").returncode == 0
    token.write_text("9e34f2180f3c9a1be47d52866d1c0b7a")
    for option, value in {
        "--alias": "new.example.com",
        "--certificate-lifetime": "90d",
        "--admin-token-file": token,
    }.items():
        done = machine.prepare("init", option, value)
        assert done.returncode == 2
        assert option in one_line(done)
