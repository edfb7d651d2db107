"""Predict what would stop a server whose configuration is valid: rights, the sandbox, ports, or an upgrade."""

from __future__ import annotations

import errno
import os
import pwd
import shlex
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from fileserver.client import Client, ClientError
from fileserver.config import ClusterConfig, ServerConfig
from fileserver.host.http.probes import why_unhealthy
from fileserver.host.logs.server_log import LOG_NAME
from fileserver.host.ports import binding
from fileserver.local_cluster.local_server import LocalServer
from fileserver.model.health.status import ServerStatus
from fileserver.server.audit_log import AUDIT_LOG_NAME
from fileserver.server.directory import lockout, pidfile
from fileserver.server.exposure import UPGRADE_WOULD_LOCK_OUT
from fileserver.systemd import requirements, service
from fileserver.systemd.unit import NAME, Unit
from raftnode.network.tls.files import CertificateError
from raftnode.storage.errors import StorageError

_FIRST_UNPRIVILEGED_PORT: Final = Path("/proc/sys/net/ipv4/ip_unprivileged_port_start")
_ANSWER_SECONDS: Final = 5.0


class _Account(NamedTuple):
    name: str
    uid: int
    gid: int
    groups: Sequence[int]


def why_start_would_fail(
    config: ClusterConfig, config_file: Path, server_id: int, directory: Path, listen: str | None
) -> str | None:
    """Return the first obstacle and its fix. ``directory`` is the server's own, and needn't exist. Raises OSError."""
    files = [config_file, *_certificate_files(config, server_id)]
    if why := _why_denied(files, directory):
        return why
    server = config.server(server_id)
    unit = _unit_for(directory)
    if unit is not None:
        listen = listen or unit.listen
        if why := _why_sandboxed(files, server, unit):
            return why
    if not os.path.isdir(directory):  # The file may be meant for another machine.
        return None
    if listen is not None:
        server = binding.with_host(server, listen)
    if why := _why_unable_to_listen(server, directory, is_service=unit is not None):
        return why
    return _why_upgrade_is_refused(config, server, directory)


def _certificate_files(config: ClusterConfig, server_id: int) -> list[Path]:
    """Return those that exist. The server generates its own certificate if that is missing."""
    paths = [config.directory / config.authority_key] if config.authority_key else []
    for port in config.server(server_id).addresses:
        if files := config.tls_files(port, server_id):
            paths += filter(None, (files.cert, files.key, files.ca))
    return [path for path in dict.fromkeys(paths) if os.path.exists(path)]


# The user's rights


def _why_denied(files: Sequence[Path], directory: Path) -> str | None:
    owner = _owner_of(directory) if os.geteuid() == 0 else None
    if owner is None:
        return None
    data = [path for path in (directory, *directory.glob("*")) if path.exists() and path.name != "lost+found"]
    written = [path for path in data if path.is_dir() or path.name in (LOG_NAME, AUDIT_LOG_NAME)]
    with _acting_as(owner):
        denied = [("read", path) for path in (*files, *data) if not os.access(path, os.R_OK, effective_ids=True)]
        denied += [("write", path) for path in written if not os.access(path, os.W_OK, effective_ids=True)]
    for verb, path in denied:
        if path.exists():  # A running server removes files.
            return f"the server's user, {owner.name}, can't {verb} {path}: {_how_to_grant(path, owner)}"
    return None


def _how_to_grant(path: Path, owner: _Account) -> str:
    parents = [*reversed(path.absolute().parents), *reversed(path.resolve().parents)]
    with _acting_as(owner):
        closed = [parent for parent in parents if not os.access(parent, os.X_OK, effective_ids=True)]
    if closed:
        return f"let that user enter {closed[0]}, or move the file"
    change = ("chmod", "u+rwX") if path.stat().st_uid == owner.uid else ("chown", owner.name)
    return f"run `{shlex.join(['sudo', *change, str(path)])}`"


def _owner_of(directory: Path) -> _Account | None:
    """Return who owns a server's directory, or else the one around it; None if both are root's."""
    for place in filter(Path.exists, (directory, directory.absolute().parent)):
        found = place.stat()
        if found.st_uid == 0:
            continue
        try:
            user = pwd.getpwuid(found.st_uid)
        except KeyError:  # A container's user has no name on the host.
            return _Account(str(found.st_uid), found.st_uid, found.st_gid, ())
        return _Account(user.pw_name, user.pw_uid, user.pw_gid, os.getgrouplist(user.pw_name, user.pw_gid))
    return None


@contextmanager
def _acting_as(account: _Account) -> Iterator[None]:
    """Drop root's rights during a block. Import nothing there, since the user may be unable to read this program."""
    with ExitStack() as stack:
        stack.callback(os.setgroups, os.getgroups())
        os.setgroups(account.groups)
        stack.callback(os.setegid, os.getegid())
        os.setegid(account.gid)
        stack.callback(os.seteuid, os.geteuid())
        os.seteuid(account.uid)
        yield


# The sandbox


def _unit_for(directory: Path) -> Unit | None:
    with suppress(OSError):
        unit = Unit.parse(service.UNIT_FILE.read_text("utf-8", errors="replace"))
        if unit is not None and unit.directory == directory.parent.resolve():
            return unit
    return None


def _why_sandboxed(files: Sequence[Path], server: ServerConfig, unit: Unit) -> str | None:
    """Ask systemd for the unit's settings, since an earlier release may have written it, or a drop-in changed it."""
    shown = requirements.captured(["systemctl", "show", NAME])
    if shown.returncode != 0:
        return None
    settings = {key: value for key, _, value in (line.partition("=") for line in shown.stdout.splitlines())}
    if settings.get("ProtectHome") == settings.get("PrivateTmp") == "yes":
        for path in files:
            if hidden := requirements.hidden_parent(path.absolute()) or requirements.hidden_parent(path.resolve()):
                return f"the service can't read {path}, because its sandbox hides {hidden}: move it to {unit.directory}"
    has_capability = "cap_net_bind_service" in settings.get("AmbientCapabilities", "")
    if has_capability and settings.get("PrivateUsers") == "no":
        return None
    port = min(address.port for address in server.addresses.values())
    if port < int(_FIRST_UNPRIVILEGED_PORT.read_text("ascii")):
        return f"{NAME} doesn't allow port {port}: repeat this machine's init or join with --service to update the unit"
    return None


# Ports


def _why_unable_to_listen(server: ServerConfig, directory: Path, *, is_service: bool) -> str | None:
    """Outside a service, ignore addresses that this machine lacks: the server may be started with ``--listen``."""
    own_ports = _ports_in_use(server, directory)
    for purpose, address in binding.addresses_of(server):
        try:
            binding.check_free([(purpose, address)])
        except binding.AddressUnusable as error:
            number = getattr(error.__cause__, "errno", None)
            if number == errno.EADDRINUSE and address.port not in own_ports:
                return f"{error}: stop the program that uses it, or choose another port"
            if is_service and number not in (errno.EADDRINUSE, errno.EACCES):
                return f"{error}: use an address of this machine"
    return None


def _ports_in_use(server: ServerConfig, directory: Path) -> set[int]:
    """Return the ports that a restart would release. If that isn't recorded, assume that they haven't changed."""
    if os.access(directory, os.X_OK) and not pidfile.is_held(directory / "pid"):
        return set()
    running = LocalServer.read(directory)
    if running is not None and running.ports:
        return {*running.ports}
    return {address.port for address in server.addresses.values()}


# An upgrade without users


def _why_upgrade_is_refused(config: ClusterConfig, server: ServerConfig, directory: Path) -> str | None:
    if not lockout.could_lose_clients(config, directory, server):
        return None
    try:
        return UPGRADE_WOULD_LOCK_OUT if _lacks_users(config, directory) else None
    except StorageError as error:
        return f"can't tell whether the cluster has users: {error}"


def _lacks_users(config: ClusterConfig, directory: Path) -> bool:
    """Prefer to ask the running server, since the machine may lack the memory for a second copy of its store."""
    running = LocalServer.read(directory)
    if running is not None and pidfile.is_held(directory / "pid"):
        with (
            suppress(ClientError, CertificateError),
            Client([running.address], timeout_seconds=_ANSWER_SECONDS, tls=running.tls) as client,
        ):
            status = ServerStatus.parse(client.status())
            if status.users or not why_unhealthy(status):  # Until it has caught up, it may not know of its users.
                return not status.users
    return lockout.has_data_without_users(config, directory)
