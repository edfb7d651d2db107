"""Give a job a login for one cluster: the caller's, or for an admin that of a user with a single permission."""

from __future__ import annotations

import os
import socket
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

import attrs

from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.admin.prefixes import shown_prefix
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.targets import command_line
from fileserver.cli.fs_commands.job_logins import is_safe_source
from fileserver.client import BadRequestError, Client, ClientError, DeniedError
from fileserver.client.access.users import User, is_current_secret
from fileserver.client.explicit_prefixes import starred
from fileserver.client.options import setting, variable_for
from fileserver.client.session import Session, run
from fileserver.config import Address
from fileserver.host.durable_file import write_durably
from fileserver.local_cluster import login_file
from fileserver.local_cluster.login_file import Login
from fileserver.local_cluster.registry import login_path
from fileserver.model.commands import Proposal, RetireStandby
from fileserver.model.health.status import ServerStatus
from fileserver.platforms import probes
from fileserver.systemd import jobs
from fileserver.webhooks.record import WebhookRecord, remove_record
from raftnode.network.tls.files import CertificateError, TlsContents, TlsFiles

_OVERLAP_SECONDS: Final = 10 * 365 * 24 * 3600
"""How long the previous job's token stays valid if the command is interrupted and never repeated."""


@attrs.frozen
class Need:
    """The permission that a job needs in a cluster."""

    cluster: ClusterAccess
    level: str
    prefix: bytes | None = None
    where: str = ""
    """Tells the clusters of a copy apart in messages."""

    @property
    def rights(self) -> dict[str, Any]:
        """The permission as arguments for `Users.add`."""
        return {self.level: True if self.prefix is None else [starred(self.prefix)]}

    def is_all_of(self, user: User) -> bool:
        """Return whether a user has this permission and no other."""
        granted = {
            "read": [*map(starred, user.read)],
            "write": [*map(starred, user.write)],
            "admin": [*map(starred, user.admin)],
            "backup_keys" if user.backup_keys else "backup": user.backup,
        }
        return {level: value for level, value in granted.items() if value} == self.rights

    def __str__(self) -> str:
        """Return the permission as an option of ``users add``."""
        option = f"--{self.level.replace('_', '-')}"
        if self.prefix is not None:
            option += f" {shown_prefix(self.prefix)}"
        return option + self.where


class JobAccess:
    """The steps that take a job from its previous login to a new one. They raise ClientError and OSError."""

    def __init__(self, need: Need, place: jobs.JobLogin, stack: ExitStack) -> None:
        """Sign in, and do all that may fail before a job that works is replaced. Change nothing."""
        cluster = need.cluster
        named = tuple(cluster.known(()).given)
        auth = cluster.act_as_admin()
        self._need: Final = need
        self._place: Final = place
        self._certificate: Final = place.path.with_name("client.pem")
        self._client: Final = stack.enter_context(cluster.connected())
        status = ServerStatus.parse(self._client.status())
        self.version: Final = status.version or 0
        self.last_backup: Final = status.last_backup
        self._users: Final = self._client.users.list()
        # Only admins can list an admin, and there always is one.
        self._is_admin: Final = any(each.admin for each in self._users)
        self._check_permission()
        self._files: Final = _tls_for_job(cluster)
        self._previous: User | None = None
        user, token = auth if isinstance(auth, tuple) and self._users else (None, None)
        login = Login(named, user=user, token=token, cluster_id=status.cluster_id)
        self.login = login.with_members(status.addresses.values())

    @property
    def client(self) -> Client:
        """The client of the user who installs the job."""
        return self._client

    @property
    def session(self) -> Session:
        """The connection of the user who installs the job."""
        return self._client.session

    def _check_permission(self) -> None:
        need = self._need
        if need.prefix is not None:
            self._client.list(need.prefix, limit=1)
        elif self._users and not self._is_admin and not any(getattr(each, need.level) for each in self._users):
            fail(f"the job needs a user with {need}: sign in as one, or as an admin of all files")

    def require_writer(self) -> None:
        """Refuse a user who can't write the whole prefix, which a copy would notice only at the next change."""
        prefix = self._need.prefix or b""
        for user in self._users:
            if user.name == self.login.user and not prefix.startswith((*user.write, *user.admin)):
                fail(f"the job needs a user with {self._need}: sign in as one, or as an admin")

    def watched(self, job: jobs.Job) -> jobs.Job:
        """Return the job with units that watch the source of its CA, and that of the caller's token if it gets that."""
        cluster = self._need.cluster
        sources = {"--ca-from": _source_of_authority(cluster)}
        arguments = ["refresh"]
        if self.login.user and not self._is_admin:
            sources["--token-from"] = _source_of_token(cluster)
            arguments.append(f"--token-of={self.login.user}")
        watched = []
        for option, source in sources.items():
            if source is None:
                continue
            path = Path(os.path.abspath(source))
            if is_safe_source(path):
                watched.append(path)
                arguments.append(f"{option}={path}")
            else:
                warn(f"the job ignores later changes of {path}, which is temporary or can be replaced by other users")
        return job.watching(self._place, watched, arguments) if watched else job

    def is_in_place(self, job: jobs.Job) -> bool:
        """Return whether the job's stored login works, and is what `grant` and `save` would provide."""
        try:
            stored = login_file.load(self._place.path)
            if stored is None or not self._has_same_servers(stored) or not self._has_same_tls(stored):
                return False
        except (ValueError, CertificateError):
            return False
        if not self._is_admin:
            return (stored.user, stored.token) == (self.login.user, self.login.token)
        user = next((each for each in self._users if each.name == _user_for(job)), None)
        if user is None or stored.user != user.name or not stored.token or not self._need.is_all_of(user):
            return False
        with suppress(BadRequestError):  # A malformed or revoked token is replaced like an outdated one.
            return run(is_current_secret(self.session, user.name, stored.token, is_key=False))
        return False

    def has_same_cluster(self) -> bool:
        """Return whether the job has a stored login for this cluster."""
        try:
            stored = login_file.load(self._place.path)
        except ValueError:
            return False
        return stored is not None and stored.cluster_id == self.login.cluster_id

    def _has_same_servers(self, stored: Login) -> bool:
        """Ignore changes of members, which the job follows by itself."""
        new = self.login
        if stored.cluster_id != new.cluster_id or {*stored.servers}.isdisjoint(new.servers):
            return False
        members = {*stored.members, *stored.removed, *new.members}
        return {*stored.named} - members == {*new.named} - members

    def _has_same_tls(self, stored: Login) -> bool:
        new = self._files
        if stored.tls is None or new is None:
            return stored.tls is None and new is None
        old = stored.tls.read()
        certificate = self._certificate.read_text("utf-8") if stored.tls.cert else ""
        return old.ca == new.ca and certificate == new.cert + new.key

    def grant(self, job: jobs.Job) -> None:
        """If the caller is an admin, give the job's own user the permission and a token. Revoke nothing."""
        if not self._is_admin:
            return
        need = self._need
        user = _user_for(job)
        self._previous = next((each for each in self._users if each.name == user), None)
        if self._previous:
            token = _extend(self._client, self._previous, need.rights)
        else:
            token = self._client.users.add(user, **need.rights)
        self.login = self.login._replace(user=user, token=token)
        print(f"your token isn't stored: the job has the user {user}, with only {need}", flush=True)
        source = _source_of_token(need.cluster)
        if source == _login_of_caller():
            warn(f"warning: an admin's login remains in {source}; remove it with {command_line('logout')}")
        elif source and probes.is_file(source):
            warn(f"warning: an admin's token remains in {source}, which the job doesn't need")
        elif source is None and setting(need.cluster.token_variable) and os.environ.get("SUDO_USER"):
            variable = variable_for(need.cluster.token_variable)
            warn(f"warning: sudo may have logged the admin's token in {variable}; replace that token{need.where}")

    def save(self) -> None:
        """Store the job's login."""
        _save(self.login, self._files, self._certificate, self._place.path)

    def revoke_previous(self) -> None:
        """Take away what only the previous job needed."""
        if self._previous:
            users = self._client.users
            users.new_token(
                self._previous.name, token=self.login.token
            )  # Setting the current token revokes the others.
            users.change(self._previous.name, **self._need.rights)
        if not (self._files and self._files.cert):
            self._certificate.unlink(missing_ok=True)

    def retire_replaced_copy(self, targets: Sequence[Address]) -> None:
        """Retire what another user has reported on this standby. The job can't update that, so it would alert."""
        prefix = self._need.prefix or b""
        with suppress(ClientError):  # The job works anyway, and `health` says how to retire the entry.
            for each in ServerStatus.parse(self._client.status()).standbys:
                is_same = each.prefix.encode() == prefix and each.address in map(str, targets)
                if is_same and each.user not in ("", self.login.user):
                    run(self._client.session.call(Proposal((RetireStandby(prefix, each.address.encode()),))))

    def hand_over_webhook(self, record: WebhookRecord, job: jobs.Job) -> None:
        """Let the job's user claim a record that belongs to another one, such as that of a previous machine's job."""
        if not self._is_admin:
            return
        found = record.read()
        if found and found.user not in (b"", _user_for(job).encode()):
            remove_record(self._client, record.prefix, record.id)
            record.set(found.version, only_if_missing=True)

    def retire_replaced_webhooks(self, record: WebhookRecord) -> None:
        """Remove what the job has recorded while it had other filters. Nothing updates that, so it would alert."""
        if not self._is_admin:  # The caller's user may have further webhooks.
            return
        with suppress(ClientError):  # The job works anyway, and `health` says how to remove the record.
            for each in ServerStatus.parse(self._client.status()).webhooks:
                if each.user == self.login.user and each.id != record.id:
                    remove_record(self._client, record.prefix, each.id)


def _extend(client: Client, user: User, rights: dict[str, Any]) -> str:
    """Give a user these rights and a new token in addition to the current ones, and return the token."""
    client.users.change(
        user.name,
        read={*user.read, *rights.get("read", ())},
        write={*user.write, *rights.get("write", ())},
        backup=user.backup or "backup" in rights,
        backup_keys=user.backup_keys or "backup_keys" in rights,
    )
    return client.users.new_token(user.name, keep_old_seconds=_OVERLAP_SECONDS)


def _save(login: Login, files: TlsContents | None, certificate: Path, path: Path) -> None:
    """Store a login with copies of the caller's TLS files, which the job can't read."""
    if files is None:
        login_file.save(login, None, path)
        return
    tls = TlsFiles()
    if files.cert:
        write_durably(certificate, files.cert + files.key, 0o600, is_personal=True)
        tls = TlsFiles(certificate)
    login_file.save(login._replace(tls=tls), files.ca or None, path)


def _source_of_authority(cluster: ClusterAccess) -> Path | None:
    tls = cluster.tls_for(cluster.servers)
    if tls is None or tls.ca is None:
        return _login_of_caller() if cluster.login else None  # The login also supplies new addresses.
    if cluster.login and cluster.login.tls and cluster.login.tls.ca == tls.ca:
        return _login_of_caller()  # Each login stores its CA under a new name.
    return tls.ca


def _source_of_token(cluster: ClusterAccess) -> Path | None:
    if cluster.token_file:
        return None if cluster.token_file == "-" else Path(cluster.token_file)
    if cluster.login and cluster.login.user == cluster.user and not setting("token"):
        return _login_of_caller()
    return None


def _login_of_caller() -> Path:
    if probes.exists(login_path()):
        return login_path()
    return login_path(os.path.expanduser(f"~{os.environ.get('SUDO_USER', '')}/.config"))


def _tls_for_job(cluster: ClusterAccess) -> TlsContents | None:
    """Read the caller's files, except the certificate of an admin or a server, which is as good as an admin's token."""
    tls = cluster.tls_for(cluster.servers)
    is_admin = cluster.tls is None  # Files that nobody has named are those of this machine's server.
    if cluster.tls and cluster.tls.cert:
        with cluster.client_with(None) as client, suppress(DeniedError):
            is_admin = any(each.admin for each in client.users.list())
    if tls and tls.cert and is_admin:
        tls = cluster.tls = TlsFiles(ca=tls.ca)
        if cluster.status_of(cluster.servers, cluster.timeout_seconds) is None:
            fail("the job needs a client certificate that isn't an admin's or a server's: name one with --cert")
    return tls.read() if tls else None


def _user_for(job: jobs.Job) -> str:
    """Return a name that stays the same. Machines can share a host name, and mustn't replace each other's tokens."""
    digest = sha256(Path("/etc/machine-id").read_bytes() + job.name.encode()).hexdigest()[:6]
    return f"{socket.gethostname()[:24]}-{job.short_name[:32]}-{digest}"
