"""Connects the commands of ``bin/fs`` to the cluster that the command line names."""

from __future__ import annotations

import getpass
import os
import socket
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import attrs

from fileserver.cli.common import fail
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.terminal import is_terminal
from fileserver.client import Client, ClientError, DeniedError
from fileserver.client.options import ClientOptions, bare_secret, read_secret, setting, variable_for
from fileserver.client.session import Auth, KnownServers, Session
from fileserver.config import Address
from fileserver.host.process.exit_status import Exit
from fileserver.host.process.programs import is_in_image
from fileserver.local_cluster.registry import (
    DIRECTORY_VARIABLE,
    default_servers,
    identify_named_cluster,
    login_path,
    named_directory,
    operator_token_of,
    tls_of,
    unreadable_service,
)
from fileserver.model.access.users import OPERATOR, USER_BYTES_MAX
from fileserver.model.errors import DENIED
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import GetStatus
from raftnode.network.tls.files import TlsFiles

if TYPE_CHECKING:
    from fileserver.client.operating.survey import Row
    from fileserver.local_cluster.login_file import Login

OPERATOR_NAME: Final = OPERATOR.decode()
_STATUS_SECONDS: Final = 2.0


@attrs.define(eq=False, repr=False, slots=False)
class ClusterAccess:
    """Where a command finds its cluster, and who signs in there. Commands get it through ``click.pass_obj``."""

    servers: tuple[Address, ...]
    is_guess: bool
    """Whether the servers were found on this machine, rather than listed by an option, a variable or a login."""
    timeout_seconds: float
    tls: TlsFiles | None
    user: str | None
    token_file: str | None
    login: Login | None = None
    """The stored login, if it is for these servers."""
    own_login_path: Path = attrs.Factory(login_path)
    """The login that the command rereads and updates."""
    token_variable: str = "token"
    _is_user_named: bool = attrs.Factory(lambda self: self.user is not None, takes_self=True)
    """Whether the user comes from an option or a variable."""
    _token: str | None = None
    _rotating_token: Auth | None = None
    _may_be_operator: bool = False
    _stored: KnownServers | None = None
    """What the login knows, if its named addresses say which cluster is meant."""
    _in_directory: KnownServers | None = None
    """What identifies the cluster in ``QUINTET_DIR``, if that is the one to use."""
    _session: Session | None = None

    def choose_cluster(self) -> None:
        """Decide which cluster the command uses. The first of these that is given applies, even if it leads nowhere.

        1. ``--servers`` or ``QUINTET_SERVERS``
        2. ``QUINTET_DIR``
        3. the stored login
        4. a cluster on this machine, which `servers` already holds
        """
        if self.is_guess and named_directory():
            certain, cluster_id = identify_named_cluster()
            self._in_directory = KnownServers((), certain, cluster_id)
            self.servers = default_servers() if certain or cluster_id else ()
        if os.path.exists(login_path()):
            self.apply_login()
        self._apply_standalone_admin()

    def look_again(self) -> tuple[Address, ...]:
        """Return the servers, including one that was only starting on this machine when the command began."""
        if self._in_directory is not None:
            self.choose_cluster()
        elif self.is_guess:
            self.servers = default_servers()
        return self.servers

    def _require_servers(self) -> None:
        """Exit if ``QUINTET_DIR`` leads nowhere. This comes late, because some commands need no cluster."""
        if self.servers or self._in_directory is None:
            return
        why = f"no server has run there yet: start it, or correct or unset {DIRECTORY_VARIABLE}"
        if unreadable_service():
            why = f"you may not read its files: run the command with sudo, or unset {DIRECTORY_VARIABLE}"
        fail(f"{DIRECTORY_VARIABLE} is {named_directory()}, but {why}", Exit.NOT_APPLIED)

    def apply_login(self, path: Path | None = None) -> None:
        """Complete the options from the stored login, unless they name servers that the login doesn't have."""
        from fileserver.local_cluster import login_file  # noqa: PLC0415 - it takes time, and many have no login

        try:
            login = login_file.load(path)
        except ValueError as error:
            if self.is_guess:  # Otherwise the command would go to whichever cluster runs on this machine.
                fail(f"{error}: run quintet-fs login again, or quintet-fs logout")
            return
        if login is None:
            return
        has_chosen = self.is_guess and self._in_directory is None
        if has_chosen:
            self.servers = login.servers
            self.is_guess = False
        else:
            # A removed member's address may belong to somebody else by now, so it must not get the token.
            remaining = tuple(each for each in self.servers if each in login.servers)
            if not remaining or not {*self.servers} <= {*login.servers, *login.removed}:
                return
            is_elsewhere = self._in_directory is not None and {*login.named}.isdisjoint(remaining)
            if is_elsewhere and login.cluster_id != self.known(()).cluster_id:
                return
            self.servers = remaining
        self.login = login
        if self.tls is not None and login.tls is not None:
            own = self.tls if self.tls.cert else login.tls
            self.tls = TlsFiles(own.cert, own.key, self.tls.ca or login.tls.ca)
        self.tls = self.tls or login.tls
        self.user = self.user or login.user
        if login.token and self.user == login.user and not (self.token_file or setting(self.token_variable)):
            self._token = login.token
        if has_chosen or self._token or {*self.servers} <= {*login.named}:
            given = login.named
            if not given and not login.cluster_id:
                given = login.members
            is_direct = not {*login.named}.isdisjoint(login.members)  # Behind a tunnel, addresses prove nothing.
            self._stored = KnownServers((), given, login.cluster_id, login.members if is_direct else ())

    def _apply_standalone_admin(self) -> None:
        """In the container of ``standalone``, sign in as its admin, unless servers or a user were named."""
        has_secret = setting("admin-secret") or setting("admin-secret-file")
        if not (has_secret and self.is_guess and self.servers) or self.user is not None:
            return
        from fileserver.setup.standalone.login import admin_credentials  # noqa: PLC0415 - few commands need it

        credentials = admin_credentials(self.servers)
        if credentials is not None:
            self.user, self._token = credentials

    def apply_login_before_sudo(self) -> None:
        """Under ``sudo``, apply the invoking user's login, unless root has a login."""
        from fileserver.platforms.owners import is_root  # noqa: PLC0415 - few commands need it

        user = os.environ.get("SUDO_USER")
        if user and is_root() and not os.path.exists(login_path()):
            self.apply_login(login_path(os.path.expanduser(f"~{user}/.config")))

    def follow_rotations(self, *, waits: bool = False) -> None:
        """Let the clients of a long-running command reread the token file or the login.

        With ``waits``, requests wait for a late token, even beyond ``--timeout``. That suits jobs that run until they
        are stopped, but not commands whose exit status a script is waiting for.
        """
        if self.login is None and self.token_file is None:
            return
        from fileserver.cli.fs_commands import rotation  # noqa: PLC0415 - it takes time, and few need it

        tls = self.tls
        if tls is not None and self.login is not None and tls == self.login.tls:
            self.tls = rotation.LoginTls(tls.cert, tls.key, tls.ca, current=lambda: self._reload_login().tls or tls)
        if self.user is None:
            return
        file = self.token_file
        if file is None and self._token is not None and not setting(self.token_variable):
            self._rotating_token = rotation.RotatingToken(
                self.user, self._token, str(self.own_login_path), lambda: self._reload_login().token, waits=waits
            )
        elif file is not None and file != "-" and os.path.isfile(file):  # A pipe can be read only once.
            token = ask_for_token(self.user, file, self.token_variable)
            read = partial(rotation.token_in, file)
            self._rotating_token = rotation.RotatingToken(self.user, token, file, read, waits=waits)

    def _reload_login(self) -> Login:
        """Adopt the stored login if it renews this command's login, and return the one that now applies."""
        from fileserver.local_cluster import login_file  # noqa: PLC0415 - it takes time, and many have no login

        assert self.login is not None, "the command uses a login"
        with suppress(ValueError):
            stored = login_file.load(self.own_login_path)
            if stored is not None and stored.renews(self.login):
                self.login = stored
        return self.login

    def known(self, addresses: Iterable[Address]) -> KnownServers:
        """Return addresses for a client that uses them only if they lead to this command's cluster."""
        first = KnownServers((), self.servers) if self._stored is None else self._stored
        if self._in_directory is not None:
            self._require_servers()
            first = self._in_directory
        found = self._session and self._session.servers.cluster_id
        return KnownServers(dict.fromkeys(addresses), first.given, found or first.cluster_id, first.former_members)

    def update_login(self, new: Login) -> None:
        """Store new members or a new token. Raises OSError and ValueError."""
        from fileserver.local_cluster import login_file  # noqa: PLC0415 - it takes time, and many have no login

        # The user may have logged in or out during a long command.
        if new != self.login and login_file.load(self.own_login_path) == self.login:
            login_file.save(new, path=self.own_login_path)
            self.login = new

    @contextmanager
    def connected(self, *, signs_in: bool = True) -> Iterator[Client]:
        """Yield a client. If a request fails, end the program with one line and the error's exit status.

        Signing in needs a majority, so a command that only wants the public status leaves it out.
        """
        options = self.client_options(signs_in=signs_in)
        members_at_start = self._members_in_login()
        with explained_errors(), Client(**options._asdict()) as client:
            self._session = client.session
            try:
                yield client
            except DeniedError as error:
                is_anonymous = signs_in and options.auth is None
                if error.error == DENIED and is_anonymous and self._local_servers():
                    advice = f"on a server's machine, put --user {OPERATOR_NAME} before the command"
                    raise DeniedError(f"{error}; {advice}") from error
                raise
            finally:
                # A long command may have adopted a newer login, whose members can be more recent than the session's.
                if self._members_in_login() == members_at_start:
                    self.remember_members(client.session)

    def _members_in_login(self) -> tuple[Address, ...]:
        if self.login is None:
            return ()
        return self.login.members

    def remember_members(self, session: Session) -> None:
        """Store the members that a session has learned in the login, if this command uses one."""
        servers = session.servers
        if self.login is not None and self._stored is not None and servers.cluster_id:
            with suppress(OSError, ValueError):  # The directory may be read-only.
                self.update_login(self.login.with_members(servers.members)._replace(cluster_id=servers.cluster_id))

    async def follow_members(self, session: Session, until: Callable[[], bool] = lambda: False) -> None:
        """Store each change of members for as long as a program runs, so that its next start finds the cluster."""
        uses_all_members = self.login is not None and self.servers == self.login.servers
        while uses_all_members and self.login is not None:
            await session.sleep(_STATUS_SECONDS)
            if until():
                return
            # Store only what a server has just confirmed. After all servers have moved, the session still holds their
            # old addresses, and would write them over the new login that leads to the cluster.
            with suppress(ClientError):  # Outages end, and the work itself reports them.
                await session.call(GetStatus())
                self.remember_members(session)
            self._reload_login()
            for each in self.login.servers:  # The session alone would wait until it has seen the members change.
                session.servers.learn_redirect(each)

    def client_options(self, *, signs_in: bool = True) -> ClientOptions:
        """Return the options for a client that the command constructs itself."""
        if os.environ.pop("QUINTET_JUST_INSTALLED", None):
            from fileserver.cli.fs_commands.first_run import wait_for_cluster  # noqa: PLC0415 - needed only once

            self.servers = tuple(wait_for_cluster(self.look_again))
        auth = self.auth() if signs_in else None
        with explained_errors():
            return ClientOptions.checked(
                self.known(self.servers), self.timeout_seconds, _author(), self.tls_for(self.servers), auth, retry=True
            )

    def client_with(self, auth: Auth | None, *others: Address) -> Client:
        """Return a client without a name in the history, which may also use these other members."""
        servers = self.known([*self.servers, *others])
        return Client(servers, timeout_seconds=self.timeout_seconds, tls=self.tls_for(self.servers), auth=auth)

    def bulk_client(self) -> Client:
        """Return a client for backups and copies, which has no name in the history."""
        return self.client_with(self.auth())

    def find_members(
        self, servers: Sequence[Address], cluster_id: str | None = None, seconds: float = 1.0
    ) -> list[Row]:
        """Return the statuses of all members, which any of these addresses may supply."""
        from fileserver.client.operating.survey import find_members  # noqa: PLC0415 - it takes time, and few need it

        given: Sequence[Address] = self.servers
        if self._in_directory is not None:
            given = self.known(()).given
            cluster_id = cluster_id or self._in_directory.cluster_id
        elif self.login is not None and given == self.login.servers:
            given = self.known(()).given
            cluster_id = cluster_id or self.login.cluster_id
        tls = self.tls_for(self.servers)
        with explained_errors():
            return find_members(servers, given, cluster_id, is_guess=self.is_guess, tls=tls, seconds=seconds)

    def status_of(self, servers: Sequence[Address], seconds: float = _STATUS_SECONDS) -> ServerStatus | None:
        """Return the status of one of these members; None if none of them answers."""
        tls = self.tls_for(self.servers)
        with explained_errors(), suppress(ClientError), Client(servers, timeout_seconds=seconds, tls=tls) as client:
            return ServerStatus.parse(client.status())
        return None

    def tls_for(self, servers: Sequence[Address]) -> TlsFiles | None:
        """Return the certificate files that the user has named, or else those of a cluster on this machine."""
        return self.tls or tls_of(servers)

    def auth(self) -> Auth | None:
        """Return how to sign in, asking for the token if necessary.

        Each server has an operator's token of its own. So for the operator, this drops the servers on other machines.
        """
        if self.user is None:
            if is_in_image():
                self._act_as_operator_without_users()
            return _as_operator_if_local if self._may_be_operator else None
        if self.user == OPERATOR_NAME and not (setting(self.token_variable) or self.token_file):
            self.servers = self._local_servers() or self.servers
            return _as_operator
        if self._rotating_token is not None:
            return self._rotating_token
        if self._token is None:
            self._token = ask_for_token(self.user, self.token_file, self.token_variable)
        return self.user, self._token

    def _act_as_operator_without_users(self) -> None:
        """Sign in at this container's server if the cluster has no users, since the image then serves nobody else."""
        local = self._local_servers()
        if local and (self._may_be_operator or not self._has_users(local)):
            self.servers = local
            self._may_be_operator = True

    def act_as_admin(self) -> Auth | None:
        """Prepare for requests that need an admin: without a user, sign in as the operator of a local server."""
        if self.user is None and (local := self._local_servers()):
            if local == self.servers or self._has_users(local):
                self.servers = local
            else:  # Without users any server will do, so the command can still fail over.
                self.servers = (*local, *(each for each in self.servers if each not in local))
            self._may_be_operator = True
        return self.auth()

    def act_as_member_admin(self) -> None:
        """Prepare for a change of members. If those are restricted, prefer the operator to the stored login's user."""
        local = self._local_servers()
        if local and not self._is_user_named:
            status = self.status_of(self.known(local))
            if status is not None and status.members_restricted:
                self.user = None
                self.servers = local
        self.act_as_admin()

    def _has_users(self, servers: Sequence[Address]) -> bool:
        status = self.status_of(self.known(servers))
        return status is not None and bool(status.users)

    def _local_servers(self) -> tuple[Address, ...]:
        """Return the servers whose operator's token can be read."""
        return tuple(filter(operator_token_of, self.servers))


def _as_operator_if_local(server: Address) -> tuple[str, str] | None:
    token = operator_token_of(server)
    return None if token is None else (OPERATOR_NAME, token)


def _as_operator(server: Address) -> tuple[str, str]:
    credentials = _as_operator_if_local(server)
    if credentials is None:
        where = f"the operator-token in the directory of the server at {server}"
        raise DeniedError(
            f"can't read {where}: pass it with --token-file, name that directory in {DIRECTORY_VARIABLE}, or sign in "
            "as another user"
        )
    return credentials


def ask_for_token(user: str, file: str | None, variable: str = "token") -> str:
    """Return the token from a file, the environment or the terminal. The command line would show it to everybody."""
    is_target = variable != "token"
    file_option = variable_for(f"{variable}-file") if is_target else "--token-file"
    if (token := secret_of(file_option, file, variable)) is not None:
        return token
    if not is_terminal(sys.stdin):
        piping = "" if is_target else " FILE; to read it from a pipe, use --token-file -"
        fail(f"the token of {user} is missing: set {variable_for(variable)}, or use {file_option}{piping}")
    where = " in the standby" if is_target else ""
    return bare_secret(getpass.getpass(f"Token of {user}{where}: "))


def secret_of(option: str, file: str | None, variable: str | None = None) -> str | None:
    """Return an option's secret; see `read_secret`. End the program if the file can't be read."""
    try:
        secret = read_secret(file, variable)
    except ValueError as error:
        fail(f"{option}: {error}")
    if file == "-":  # The input is used up, and must not pass for the empty content of a file.
        sys.stdin = None
    return secret


def _author() -> bytes:
    """Return the client's name in the history: the user's, unless QUINTET_CLIENT has another one."""
    name = os.environ.get("QUINTET_CLIENT")
    if name is None:
        try:
            user = getpass.getuser()
        except (OSError, KeyError, ImportError):  # The user has no name.
            user = str(os.getuid()) if hasattr(os, "getuid") else "unknown"
        name = "".join(each for each in f"{user}@{socket.gethostname()}" if "!" <= each <= "~")[:USER_BYTES_MAX]
    return os.fsencode(name)
