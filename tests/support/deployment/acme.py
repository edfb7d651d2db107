"""A local ACME server, Debian's pebble, on a machine that stands for the internet."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from tests.support.public_clients import PublicCa
from tests.support.systemd_machines import Machine, until

_ACME_PORT: Final = 14000
_MANAGEMENT_PORT: Final = 15000


def _put(machine: Machine, path: str, text: str) -> None:
    machine.run(f"echo {shlex.quote(text)} >{path}")


class AcmeServer:
    """Validates HTTP challenges like a public CA. Its machine's ``/etc/hosts`` stands for the DNS."""

    def __init__(self, machine: Machine, directory: Path) -> None:
        self._machine = machine
        ca = PublicCa(directory)  # This only secures the ACME API. Pebble generates the CA for its certificates.
        self._api_root = ca.root.read_text()
        chain, key = ca.files("api", f"IP:{machine.address}")
        settings = {
            "listenAddress": f"{machine.address}:{_ACME_PORT}",
            "managementListenAddress": f"{machine.address}:{_MANAGEMENT_PORT}",
            "certificate": "/root/api.pem",
            "privateKey": "/root/api.key",
            "httpPort": 80,
            "tlsPort": 443,
        }
        _put(machine, "api.pem", chain.read_text())
        _put(machine, "api.key", key.read_text())
        _put(machine, "api-root.pem", self._api_root)
        _put(machine, "pebble.json", json.dumps({"pebble": settings}))
        predictable = "-E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 -E PEBBLE_AUTHZREUSE=0"
        machine.run(f"systemd-run --unit pebble-test {predictable} pebble -config /root/pebble.json")
        fetch_root = f"curl -fsS --cacert api-root.pem https://{machine.address}:{_MANAGEMENT_PORT}/roots/0 >root.pem"
        until("pebble answers", lambda: machine.succeeds(fetch_root), 60)
        server = f"https://{machine.address}:{_ACME_PORT}/dir"
        self.options = f"--server {server} --non-interactive --agree-tos --register-unsafely-without-email"
        """What each call of certbot needs."""

    def introduce_to(self, machine: Machine) -> None:
        """Let a machine's certbot trust the ACME API."""
        machine.run(f"echo {shlex.quote(self._api_root)} >>/etc/ssl/certs/ca-certificates.crt")

    def point(self, name: str, machine: Machine) -> None:
        """Send the challenges for a name to a machine."""
        self._machine.run(f"sed -i '/ {name}$/d' /etc/hosts; echo {machine.address} {name} >>/etc/hosts")
        self._machine.run("sleep 5")  # Go caches that file for this long.

    def curl(self, server: Machine, url: str, options: str = "") -> str:
        """Return a response's body, followed by its certificates. It is empty if curl can't verify those."""
        target = urlsplit(url)
        route = f"--resolve {target.hostname}:{target.port}:{server.address}"
        done = self._machine.attempt(f"curl -fsS --cacert root.pem {route} {options} -w '%{{certs}}' {url}")
        return done.stdout if done.returncode == 0 else ""
