"""Certificates of all kinds, made with ``openssl`` as an authority other than ours would."""

from __future__ import annotations

import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

AUTHORITY: Final = "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign\nsubjectKeyIdentifier=hash"
BOTH_ROLES: Final = "extendedKeyUsage=serverAuth,clientAuth"
LOOPBACK: Final = "subjectAltName=IP:127.0.0.1"
SERVER: Final = f"{BOTH_ROLES}\n{LOOPBACK}"
P256: Final = "ec -pkeyopt ec_paramgen_curve:P-256"
_CONFIG: Final = """
[req]
distinguished_name = name
[name]
[ca]
default_ca = signing
[signing]
database = index
new_certs_dir = .
rand_serial = yes
default_md = default
policy = policy
[policy]
commonName = supplied
"""


class Pki:
    """A directory of certificates. Each is in ``NAME.pem``, and its key in ``NAME.key``."""

    def __init__(self, directory: Path) -> None:
        self.directory: Final = directory
        directory.mkdir(exist_ok=True)
        (directory / "config").write_text(_CONFIG)

    def issue(
        self,
        name: str,
        issuer: str | None,
        extensions: str = SERVER,
        *,
        key: str = P256,
        days: tuple[float, float] = (-1, 100),
        common_name: str = "",
    ) -> None:
        """Make a certificate that is valid between two times, in days from now. Without an issuer it signs itself."""
        (self.directory / "index").write_text("")
        (self.directory / "extensions").write_text(extensions)
        start, end = (f"{datetime.now(UTC) + timedelta(days=each):%y%m%d%H%M%S}Z" for each in days)
        self.run(f"req -config config -newkey {key} -nodes -subj /CN={common_name or name} -keyout {name}.key -out csr")
        signer = f"-cert {issuer}.pem -keyfile {issuer}.key" if issuer else f"-selfsign -keyfile {name}.key"
        validity = f"-startdate {start} -enddate {end}"
        self.run(f"ca -config config -batch -notext -in csr {signer} {validity} -extfile extensions -out {name}.pem")

    def run(self, arguments: str) -> None:
        """Run ``openssl`` in the directory."""
        done = subprocess.run(["openssl", *arguments.split()], cwd=self.directory, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr.decode()

    def text(self, *files: str) -> str:
        """Return the concatenated text of files."""
        return "".join((self.directory / file).read_text() for file in files)

    def put(self, file: str, text: str, encoding: str = "utf-8") -> None:
        """Create or replace a file atomically."""
        (self.directory / "new").write_bytes(text.encode(encoding))
        (self.directory / "new").replace(self.directory / file)
