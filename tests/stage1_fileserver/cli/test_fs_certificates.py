"""``bin/fs certificates``."""

import json
import subprocess
from pathlib import Path

import pytest

from fileserver.config import local_cluster
from tests.support.programs import invoke, one_line


def names(files: bytes) -> list[str]:
    return [Path(line).name for line in files.decode().splitlines()]


def shown(certificate: Path, what: str) -> str:
    """Return what OpenSSL says about a certificate."""
    command = ["openssl", "x509", "-in", certificate, "-noout", *what.split()]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def test_certificates_for_servers_and_clients(tmp_path: Path) -> None:
    config = json.loads(local_cluster(nodes=2, host="files-1.example.com", port=8080).to_json())
    config["servers"][1]["client"] = "10.0.0.2:8080"
    (tmp_path / "cluster.json").write_text(json.dumps({**config, "http_hosts": ["www.example.com", "*"]}))
    place = tmp_path / "certificates"
    done = invoke("fs", "certificates", place, "--config", tmp_path / "cluster.json", "--client", "anna")
    assert names(done.stdout) == ["ca.pem", "server-1.pem", "server-2.pem", "anna.pem"]
    assert {file.stat().st_mode & 0o077 for file in place.glob("*.key")} == {0}
    assert shown(place / "server-2.pem", "-ext subjectAltName").splitlines()[1].split() == [
        "DNS:*.www.example.com,",
        *("IP", "Address:10.0.0.2,", "DNS:files-1.example.com,", "DNS:www.example.com"),
    ]
    assert shown(place / "anna.pem", "-subject") == "subject=CN = anna\n"

    authority = (place / "ca.pem").read_bytes()
    done = invoke("fs", "certificates", place, "--client", "bob", "--days", "7")
    assert names(done.stdout) == ["bob.pem"]
    assert (place / "ca.pem").read_bytes() == authority
    verified = subprocess.run(["openssl", "verify", "-CAfile", place / "ca.pem", place / "bob.pem"], check=False)
    assert verified.returncode == 0


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        ((), "name the servers with --config cluster.json, or clients with --client"),
        (("--client", "a/b"), "'a/b' can't be the name of a client"),
        (("--client", "server-1"), "'server-1' can't be the name of a client"),
        (("--config", "missing.json"), "missing.json: No such file or directory"),
    ],
)
def test_mistakes(arguments: tuple[str, ...], why: str, tmp_path: Path) -> None:
    done = invoke("fs", "certificates", tmp_path / "new", *arguments)
    assert done.returncode == 2
    assert why in done.stderr.decode()
    assert not (tmp_path / "new").exists()


def test_no_other_program_is_needed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert names(invoke("fs", "certificates", tmp_path / "new", "--client", "anna").stdout) == ["ca.pem", "anna.pem"]


@pytest.mark.full
@pytest.mark.parametrize("key", ["ec -pkeyopt ec_paramgen_curve:prime256v1", "rsa:2048", "ed25519"])
def test_an_authority_that_openssl_has_made_keeps_signing(key: str, tmp_path: Path) -> None:
    command = f"openssl req -x509 -newkey {key} -nodes -subj /CN=old -keyout ca.key -out ca.pem"
    subprocess.run(command.split(), cwd=tmp_path, capture_output=True, check=True)
    assert names(invoke("fs", "certificates", tmp_path, "--client", "anna").stdout) == ["anna.pem"]
    subprocess.run(["openssl", "verify", "-CAfile", "ca.pem", "anna.pem"], cwd=tmp_path, check=True)


def test_the_key_of_another_authority(tmp_path: Path) -> None:
    for name in ("one", "other"):
        invoke("fs", "certificates", tmp_path / name, "--client", "anna")
    (tmp_path / "other/ca.key").replace(tmp_path / "one/ca.key")
    done = invoke("fs", "certificates", tmp_path / "one", "--client", "bob")
    assert done.returncode == 2
    assert "ca.key isn't the key of a certificate in" in one_line(done)
