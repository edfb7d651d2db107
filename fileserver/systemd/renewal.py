"""Deliver certbot's certificate for a public name. ``quintet-domain@.service`` runs this module every hour.

This machine's certificate may be outdated, because another machine renews the name now, or because an admin has
installed one from elsewhere. Delivering it would undo their change every hour, until it expires.
"""

# ruff: noqa: T201 - the output is the service's log

from __future__ import annotations

import json
import subprocess
import sys
from datetime import datetime
from pathlib import Path

from fileserver.client.access.chains import parse_chain
from fileserver.systemd.unit import this_program


def _is_outdated(cert_file: Path, stored_expiry: str) -> bool:
    try:
        leaf = parse_chain(cert_file.read_text("ascii", errors="ignore"))[0]
    except (OSError, ValueError):  # `domain` explains what is wrong with the file.
        return False
    return leaf.not_valid_after_utc < datetime.fromisoformat(stored_expiry)


def deliver(name: str, cert_file: Path, key_file: Path, *options: str) -> int:
    """Run ``domain`` unless the cluster's certificate expires later, and return the exit status.

    The options are for ``bin/fs`` itself.
    """
    domain = [*this_program("fs"), *options, "domain"]
    shown = subprocess.run([*domain, "--json"], stdout=subprocess.PIPE, check=False)
    if shown.returncode != 0:
        return shown.returncode
    expiries = {each["name"]: each["expires"] for each in json.loads(shown.stdout)["domains"]}
    stored_expiry = expiries.get(name)
    if stored_expiry and _is_outdated(cert_file, stored_expiry):
        print(f"unchanged: the cluster's certificate for {name} expires later than {cert_file}")
        return 0
    return subprocess.run([*domain, name, cert_file, key_file], check=False).returncode


def main() -> None:
    """Deliver the certificate as the operator. The arguments are those of ``domain``."""
    name, cert_file, key_file = sys.argv[1:]
    sys.exit(deliver(name, Path(cert_file), Path(key_file), "--user", "operator"))


if __name__ == "__main__":
    main()
