"""``bin/fs domain``: give the whole cluster public names and their certificates."""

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
from fileserver.client import Client, DeniedError
from fileserver.client.operating.survey import of_one_cluster
from fileserver.client.session import run
from fileserver.model.access.domain import Domain
from fileserver.model.commands import Proposal, RemoveDomain, SetDomain
from fileserver.model.health.problems import RENAMING_ADVICE, domain_problems, members_named, named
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
@click.option("--off", is_flag=True, help="Remove NAME and its certificate. Without NAME, remove all names.")
@JSON
@click.pass_obj
def domain(
    cluster: ClusterAccess, name: str | None, cert_file: Path | None, key_file: Path | None, off: bool, as_json: bool
) -> None:
    """Show or set the cluster's public names and their certificates.

    The HTTP and S3 ports of all servers accept NAME, and present the certificate to clients that ask for a name which
    it covers. CERT_FILE contains the certificate and its intermediates, like certbot's fullchain.pem. Run the command
    again after each renewal; no restart is needed.

    A cluster can have 16 names, and setting one leaves the others alone. Share links use the name that was added last.

    Changes need an admin of all files.
    """
    if off and cert_file is not None:
        raise click.UsageError("--off takes only NAME, without files")
    if off:
        _remove(cluster, None if name is None else _normalized(name), as_json=as_json)
    elif name is None:
        _show(cluster, as_json=as_json)
    elif cert_file is None or key_file is None:
        raise click.UsageError("pass NAME, CERT_FILE and KEY_FILE, such as files.example.com fullchain.pem privkey.pem")
    else:
        _set(cluster, _read(name, cert_file, key_file), as_json=as_json)


def _normalized(name: str) -> str:
    from fileserver.client.access.domain import normalized_name  # noqa: PLC0415 - it would slow --help

    try:
        return normalized_name(name)
    except ValueError as error:
        fail(str(error))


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
        print_json(**_fields(status.domain, status))
    else:
        print(_describe_all(status))
    _warn_of_problems(status)


def _set(cluster: ClusterAccess, new: Domain, *, as_json: bool) -> None:
    cluster.act_as_admin()
    with cluster.connected() as client:
        is_changed = _propose(client, SetDomain(to_json(new)))
        status = _current_status(client)
    stored = next((each for each in status.domains if each.name == new.name), None)
    summary = _describe_all(status) if stored is None else _describe(stored)  # Another admin may have removed it.
    _report(cluster, status, stored, summary, is_changed=is_changed, as_json=as_json)


def _remove(cluster: ClusterAccess, name: str | None, *, as_json: bool) -> None:
    cluster.act_as_admin()
    with cluster.connected() as client:
        is_changed = _propose(client, SetDomain(b"") if name is None else RemoveDomain(name.encode()))
        status = _current_status(client)
    remaining = ", ".join(each.name for each in status.domains)
    summary = f"the cluster has no domain {name}, only {remaining}" if remaining else _describe_all(status)
    _report(cluster, status, status.domain, summary, is_changed=is_changed, as_json=as_json)


def _propose(client: Client, command: SetDomain | RemoveDomain) -> bool:
    """Execute a command, and return whether it has changed anything."""
    return run(client.session.call(Proposal((command,)))) == 1


def _current_status(client: Client) -> ServerStatus:
    run(client.session.call(GetRights()))  # The server may be behind, and only a read waits until it has caught up.
    return ServerStatus.parse(client.status())


def _report(
    cluster: ClusterAccess,
    status: ServerStatus,
    subject: DomainStatus | None,
    summary: str,
    *,
    is_changed: bool,
    as_json: bool,
) -> None:
    if is_changed and len(status.servers) > 1:
        _await_members(cluster, status)
    if as_json:
        print_json(changed=is_changed, **_fields(subject, status))
    else:
        print(f"{'changed' if is_changed else 'unchanged'}: {summary}")
    _warn_of_problems(status)


def _await_members(cluster: ClusterAccess, status: ServerStatus) -> None:
    """Give the running servers a moment to apply the change, so that a script's next request can go to any of them."""
    deadline = time.monotonic() + _SPREAD_SECONDS
    while time.monotonic() < deadline:
        statuses = of_one_cluster(cluster.find_members(cluster.servers, status.cluster_id))
        if all(each.applied_index >= status.applied_index for each in statuses):
            return
        time.sleep(_POLL_SECONDS)


def _fields(subject: DomainStatus | None, status: ServerStatus) -> dict[str, object]:
    fields = {"name": None, "hosts": [], "expires": None, "fingerprint": None} if subject is None else subject.json
    return fields | {"domains": [each.json for each in status.domains]}


def _describe_all(status: ServerStatus) -> str:
    return "\n".join(map(_describe, status.domains)) or "the cluster has no domain"


def _describe(current: DomainStatus) -> str:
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
    for each in status.domains:
        if len(status.servers) == 1 and members_named(status, each.name):
            warn(f"warning: {each.name} is also this server's host, so no other can share it. {RENAMING_ADVICE}")
    plain = [each.id for each in status.servers if "http" in (each.plain_ports or ())]
    if plain:
        why = f"the HTTP port of {named(plain)} doesn't require TLS, and only ports with TLS present the certificate"
        warn(f"warning: {why}: see docs/one-server.md")
