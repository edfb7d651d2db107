"""``bin/fs domain``: give the whole cluster a public name and its certificate."""

from __future__ import annotations

import time
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import click

from fileserver.cli.common import PathOption, fail, warn
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.client import DeniedError
from fileserver.client.operating.survey import of_one_cluster
from fileserver.client.session import run
from fileserver.model.access.domain import Domain
from fileserver.model.commands import Proposal, SetDomain
from fileserver.model.health.problems import RENAMING_ADVICE, domain_problems, members_named_like_domain, named
from fileserver.model.health.status import DomainStatus, ServerStatus
from fileserver.model.queries import GetRights
from fileserver.model.schema import to_json

_SPREAD_SECONDS: Final = 3.0
_POLL_SECONDS: Final = 0.05
_FILE: Final = PathOption(path_type=Path, readable=False)


@click.command()
@click.argument("name", required=False)
@click.argument("cert_file", type=_FILE, required=False)
@click.argument("key_file", type=_FILE, required=False)
@click.option("--off", is_flag=True, help="Remove the name and its certificate.")
@JSON
@click.pass_obj
def domain(
    cluster: ClusterAccess, name: str | None, cert_file: Path | None, key_file: Path | None, off: bool, as_json: bool
) -> None:
    """Show or set the cluster's public name and certificate.

    The HTTP and S3 ports of all servers accept NAME, and present the certificate to clients that ask for a name which
    it covers. Share links use NAME. CERT_FILE contains the certificate and its intermediates, like certbot's
    fullchain.pem. Run the command again after each renewal; no restart is needed.

    Changes need an admin of all files.
    """
    if off and name is not None:
        raise click.UsageError("--off takes no arguments, since a cluster has only one domain")
    if off:
        _change(cluster, None, as_json=as_json)
    elif name is None:
        _show(cluster, as_json=as_json)
    elif cert_file is None or key_file is None:
        raise click.UsageError("pass NAME, CERT_FILE and KEY_FILE, such as files.example.com fullchain.pem privkey.pem")
    else:
        _change(cluster, _read(name, cert_file, key_file), as_json=as_json)


def _read(name: str, cert_file: Path, key_file: Path) -> Domain:
    from fileserver.client.access.domain import lacks_intermediates, read_domain  # noqa: PLC0415 - it would slow --help

    try:
        new = read_domain(name, cert_file, key_file, datetime.now(UTC))
    except ValueError as error:
        fail(str(error))
    if lacks_intermediates(new):
        warn(f"warning: {cert_file} has no intermediate certificates, which most clients need: pass fullchain.pem")
    return new


def _show(cluster: ClusterAccess, *, as_json: bool) -> None:
    with cluster.connected() as client:
        with suppress(DeniedError):
            run(client.session.call(GetRights()))  # Unlike the status, a read waits until the server has caught up.
        status = ServerStatus.parse(client.status())
    if as_json:
        print_json(**_fields(status.domain))
    else:
        print(_describe(status.domain))
    _warn_of_problems(status)


def _change(cluster: ClusterAccess, new: Domain | None, *, as_json: bool) -> None:
    cluster.act_as_admin()
    command = SetDomain(b"" if new is None else to_json(new))
    with cluster.connected() as client:
        is_changed = run(client.session.call(Proposal((command,)))) == 1
        run(client.session.call(GetRights()))  # The client may have failed over to a server that is behind.
        status = ServerStatus.parse(client.status())
    if is_changed and len(status.servers) > 1:
        _await_members(cluster, status)
    if as_json:
        print_json(changed=is_changed, **_fields(status.domain))
    else:
        print(f"{'changed' if is_changed else 'unchanged'}: {_describe(status.domain)}")
    _warn_of_problems(status)


def _await_members(cluster: ClusterAccess, status: ServerStatus) -> None:
    """Give the running servers a moment to apply the change, so that a script's next request can go to any of them."""
    deadline = time.monotonic() + _SPREAD_SECONDS
    while time.monotonic() < deadline:
        statuses = of_one_cluster(cluster.find_members(cluster.servers, status.cluster_id))
        if all(each.applied_index >= status.applied_index for each in statuses):
            return
        time.sleep(_POLL_SECONDS)


def _fields(current: DomainStatus | None) -> dict[str, object]:
    return {"name": None, "hosts": [], "expires": None, "fingerprint": None} if current is None else current.json


def _describe(current: DomainStatus | None) -> str:
    if current is None:
        return "the cluster has no domain"
    if current.expires is None:
        return f"{current.name} has no certificate"
    expires = datetime.fromisoformat(current.expires)
    others = ", ".join(each for each in current.hosts if each != current.name)
    also = f", and also covers {others}" if others else ""
    return f"{current.name} has a certificate that is valid until {expires:%Y-%m-%d %H:%M} UTC{also}"


def _warn_of_problems(status: ServerStatus) -> None:
    if status.domain is None:
        return
    for _, message, advice in domain_problems(status):
        warn(f"warning: {message}. {advice}")
    if len(status.servers) == 1 and members_named_like_domain(status):
        warn(f"warning: {status.domain.name} is also this server's host, so no other can share it. {RENAMING_ADVICE}")
    plain = [each.id for each in status.servers if "http" in (each.plain_ports or ())]
    if plain:
        why = f"the HTTP port of {named(plain)} doesn't require TLS, and only ports with TLS present the certificate"
        warn(f"warning: {why}: see docs/one-server.md")
