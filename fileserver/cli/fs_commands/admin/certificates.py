"""``bin/fs certificates``: make certificates for a cluster that has none."""

from __future__ import annotations

import os
from pathlib import Path

import click

from fileserver.cli.common import PathOption, config_option, fail, warn
from fileserver.config import ConfigError, load_config
from fileserver.local_cluster.certificates import DAYS, CertificatesError, make_certificates


@click.command(cls=click.Command)
@click.argument("directory", type=PathOption(path_type=Path, file_okay=False))
@config_option(help="The cluster's configuration, which names its servers and their hosts.")
@click.option("--client", "clients", multiple=True, metavar="NAME", help="Also generate a certificate for this client.")
@click.option(
    "--days", type=click.IntRange(min=1), default=DAYS, show_default=True, help="Validity period of the certificates."
)
@click.option("--authority", is_flag=True, help="Generate only a CA, to replace the CA of a cluster created by init.")
def certificates(
    directory: Path, config_file: Path | None, clients: tuple[str, ...], days: int, authority: bool
) -> None:
    """Generate server and client certificates in DIRECTORY.

    The first run also creates the CA that signs them: ca.pem and its key ca.key. Run it again to renew the certificates
    before they expire, or with only --client to add clients.
    """
    if authority:
        if config_file is not None or clients:
            raise click.UsageError("--authority can't be combined with --config or --client")
        if os.path.exists(directory / "ca.pem"):
            fail(f"{directory} has an authority already: name a new directory")
        if days != DAYS:
            warn("warning: --days has no effect with --authority, whose CA never expires")
    elif config_file is None and not clients:
        raise click.UsageError("name the servers with --config cluster.json, or clients with --client")
    try:
        config = None if config_file is None else load_config(config_file)
        for path in make_certificates(directory, config, clients, days, is_lasting=authority):
            print(path)
    except (ConfigError, CertificatesError) as error:
        fail(str(error))
