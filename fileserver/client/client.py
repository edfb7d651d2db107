"""The client for blocking programs.

with Client(["127.0.0.1:8080", "127.0.0.1:8081"]) as client:
    version = client.write("greeting", b"hello")
    print(client.read("greeting").content)
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import chain
from types import TracebackType
from typing import TYPE_CHECKING, Any

from fileserver.client.arguments import (
    Content,
    Seconds,
    ServerList,
    check_timeout,
    encode_client,
    encode_content,
    parse_servers,
)
from fileserver.client.core.driver import run
from fileserver.client.core.servers import Auth
from fileserver.client.core.session import Session
from fileserver.client.drivers.blocking import BlockingDriver, blocking
from fileserver.client.lock import Contenders, LeaderWatch, Lock
from fileserver.client.mirror import Mirror
from fileserver.client.operations import DEFAULT_TIMEOUT_SECONDS, Operations, Scan
from fileserver.client.recipes.contender import Waiters
from fileserver.client.recipes.election import Observer
from fileserver.client.results import ListedFile
from fileserver.client.transactions import Transaction
from fileserver.client.watch import Watch, Watcher

if TYPE_CHECKING:
    from fileserver.client.drivers.encryption import Tls
    from fileserver.client.users import Users


class Client:
    """A client of one cluster, given the client addresses of some of its servers.

    An address is text such as ``"127.0.0.1:8080"`` or an :class:`Address`. Text can also list several, separated by
    commas.

    Threads can share a client, and have a connection each. All requests can raise BadRequestError,
    NotAppliedError and ProtocolError. Those that change a file can also raise OutcomeUnknownError.
    """

    def __init__(
        self,
        servers: ServerList,
        *,
        timeout_seconds: Seconds = DEFAULT_TIMEOUT_SECONDS,
        name: bytes | str = b"",
        tls: Tls | None = None,
        auth: Auth | None = None,
    ) -> None:
        """Connections are made when they are needed.

        Args:
            servers: the client addresses.
            timeout_seconds: how long to try before a request fails.
            name: says in the history who has made a change: up to 64 bytes, without white space.
            tls: a :class:`TlsFiles` or :class:`ssl.SSLContext`, if the servers use TLS.
            auth: a user and a token, if the cluster has users; or a function that returns these for an `Address`.
        """
        self._options: dict[str, Any] = {"timeout_seconds": timeout_seconds, "name": name, "tls": tls, "auth": auth}
        addresses, seconds = parse_servers(servers), check_timeout(timeout_seconds)
        self._session = Session(BlockingDriver(tls), addresses, seconds, encode_client(name) if name else b"", auth)
        self._core = Operations(self._session)
        self._waiters: Waiters = {}

    def __enter__(self) -> Client:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __reduce__(self) -> tuple[object, ...]:
        """Let other processes have a client like this one, with connections of its own."""
        return partial(type(self), self._session.servers.addresses, **self._options), ()

    close = blocking(Operations.close)
    read = blocking(Operations.read)
    read_into = blocking(Operations.read_into)
    stat = blocking(Operations.stat)
    write = blocking(Operations.write)
    cas = blocking(Operations.cas)
    append = blocking(Operations.append)
    delete = blocking(Operations.delete)
    touch = blocking(Operations.touch)
    copy = blocking(Operations.copy)
    rename = blocking(Operations.rename)
    rename_all = blocking(Operations.rename_all)
    delete_all = blocking(Operations.delete_all)
    info = blocking(Operations.info)
    dir = blocking(Operations.dir)
    list = blocking(Operations.list)
    update = blocking(Operations.update)
    log = blocking(Operations.log)
    leader = blocking(Operations.leader)
    status = blocking(Operations.status)
    change_members = blocking(Operations.change_members)
    move_leader = blocking(Operations.move_leader)
    checkpoint = blocking(Operations.checkpoint)
    compare = blocking(Operations.compare)

    def scan(self, prefix: bytes | str = b"") -> Iterator[ListedFile]:
        """Iterate over the files whose names start with a prefix, by path, fetching a page at a time.

        Unlike `list`, this isn't the state at one instant. A file that exists all the time appears exactly once.
        """
        pages = Scan(self._session, prefix)
        return chain.from_iterable(iter(lambda: run(pages.next_page()), []))

    def transaction(self) -> Transaction:
        """Return a context manager that collects changes, and makes all of them at one instant at the end.

        Raises:
            VersionError: a file had another version, so nothing was changed. Its ``name`` says which.
            NoSuchFileError: a file was missing, so nothing was changed.
        """
        return Transaction(self._session)

    def watch(self, prefix: bytes | str = b"", *, after: int | None = None, with_content: bool = True) -> Watch:
        """Return an iterator over the changes of files whose names start with a prefix: none missing, none repeated.

        It waits for the next change, and switches to another server when its own one fails. It begins after version
        ``after``, or now.

        If the cluster no longer remembers what comes next, there is a change ``reset``, which means: forget what you
        know. The files as they are now follow, each as a ``write``, and then new changes.

        Each change holds its content in memory. To watch large files, turn ``with_content`` off; no files follow a
        ``reset`` then.
        """
        return Watch(Watcher(self._session, prefix, after, with_content=with_content))

    def mirror(self, prefix: bytes | str = b"") -> Mirror:
        """Load the files whose names start with a prefix into a read-only mapping that is kept up to date.

        It never shows half of a transaction, and can be read while the cluster is unreachable. Close it, or use it in a
        ``with`` statement.
        """
        return Mirror(self._session, prefix)

    def lock(self, name: bytes | str, *, lease_seconds: Seconds = 10, wait_seconds: Seconds | None = None) -> Lock:
        """Return a context manager that holds a lock, which is a file of this name.

        The ``with`` statement waits for the lock, or raises LockHeldError after ``wait_seconds``. It gives a
        :class:`HeldLock`. If this program ends or is cut off, others can have the lock after ``lease_seconds``.
        Waiters get it in the order of their arrival.

        Raises:
            LockLostError: at the end, the lock wasn't held any more.
        """
        return Lock(Contenders(self._session, self._waiters, name, None, lease_seconds, wait_seconds))

    def election(
        self, name: bytes | str, value: Content, *, lease_seconds: Seconds = 10, wait_seconds: Seconds | None = None
    ) -> Lock:
        """Return a context manager that waits until this candidate leads, and resigns at its end.

        It is a `lock` whose file holds ``value``, such as the candidate's address. Anybody can get that from `leader`
        and `watch_leader`.
        """
        return Lock(Contenders(self._session, self._waiters, name, encode_content(value), lease_seconds, wait_seconds))

    def watch_leader(self, name: bytes | str) -> LeaderWatch:
        """Return an iterator over the leaders of an `election`, beginning with the present one. None means nobody."""
        return LeaderWatch(Observer(self._session, name))

    @property
    def users(self) -> Users:
        """Where admins manage users and quotas."""
        from fileserver.client.users import Users  # noqa: PLC0415 - it takes time, and few need it

        return Users(self._session)
