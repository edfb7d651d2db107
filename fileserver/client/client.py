"""The client for blocking programs.

with Client(["127.0.0.1:8080", "127.0.0.1:8081"]) as client:
    version = client.write("greeting", b"hello")
    print(client.read("greeting").content)
"""

from __future__ import annotations

import builtins
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from fileserver.client.arguments import (
    DEFAULT_LINK_SECONDS,
    AnyName,
    AnyPath,
    Content,
    Seconds,
    ServerList,
    When,
    encode_content,
    encode_prefix,
)
from fileserver.client.core.driver import run
from fileserver.client.core.servers import Auth
from fileserver.client.dependents import Dependents
from fileserver.client.operations import Operations, Scan
from fileserver.client.options import DEFAULT_TIMEOUT_SECONDS, ClientOptions
from fileserver.client.results import (
    File,
    FileInfo,
    FileVersion,
    Instant,
    Leader,
    ListedFile,
    LoggedChange,
    NamedFile,
    Rule,
    Summary,
)
from fileserver.client.streaming.local_file import Readable, Writable
from fileserver.client.transactions import Transaction

if TYPE_CHECKING:
    import fileserver.client.dump as dumping
    from fileserver.client.access.users import Users
    from fileserver.client.drivers.encryption import Tls
    from fileserver.client.locks import announcement as announcing
    from fileserver.client.locks import lock as locking
    from fileserver.client.locks.campaign import Campaign
    from fileserver.client.locks.contender import Contender, Waiters
    from fileserver.client.watches import mirror as mirroring
    from fileserver.client.watches import watch as watching
    from fileserver.client.watches.following import Following
else:  # The package loads their public types on demand, so `typing.get_type_hints` finds these.
    announcing = dumping = locking = mirroring = watching = sys.modules[__package__]

T = TypeVar("T")


# The methods are spelled out, because editors can't follow a decorator that turns async methods into blocking ones.
class Client:
    """A client of one cluster, given the client addresses of some of its servers.

    An address is text such as ``"127.0.0.1:8080"`` or an :class:`Address`. Text can also list several, separated by
    commas. The default port is 8080.

    Threads can share a client, and have a connection each. All requests can raise BadRequestError,
    NotAppliedError and ProtocolError. Those that change a file can also raise OutcomeUnknownError.
    """

    def __init__(
        self,
        servers: ServerList | None = None,
        *,
        timeout_seconds: Seconds = DEFAULT_TIMEOUT_SECONDS,
        name: bytes | str = b"",
        tls: Tls | None = None,
        auth: Auth | None = None,
        retry: bool = True,
    ) -> None:
        """Connections are made when they are needed.

        Args:
            servers: the client addresses. Without them, ``QUINTET_SERVERS`` has them, and the variables of
                ``quintet-fs`` stand in for a missing ``name``, ``tls`` and ``auth``.
            timeout_seconds: how long to try before a request fails.
            name: says in the history who has made a change: up to 64 bytes, without white space.
            tls: a :class:`TlsFiles` or :class:`ssl.SSLContext`, if the servers use TLS.
            auth: a user and a token, if the cluster has users; or a function that returns these for an `Address`.
            retry: whether to send a request again if its server fails or is busy. Otherwise that raises at once.
        """
        self._options = ClientOptions.checked(servers, timeout_seconds, name, tls, auth, retry)
        self.session = self._options.blocking_session()
        """The level below these methods: it takes the model's requests, and streams replies."""
        self._core = Operations(self.session)
        self._waiters: Waiters = {}
        self._contenders: Dependents[Contender] = Dependents()
        self._watches: Dependents[Following] = Dependents()
        self._campaigns: Dependents[Campaign] = Dependents()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __reduce__(self) -> tuple[object, ...]:
        """Let other processes have a client like this one, with connections of its own."""
        return partial(type(self), **self._current_options()._asdict()), ()

    def close(self) -> None:
        """Stop watches, campaigns and waits for locks, and close idle connections. A later request reconnects.

        Locks are held until their blocks end, because a thread can't be cancelled. Mirrors have their own ``close``.
        """
        for campaign in self._campaigns.members():
            campaign.close()
        for contender in self._contenders.members():
            contender.stop()
        for watch in self._watches.members():
            watch.close()
        run(self._core.close())

    def read(
        self,
        name: AnyName,
        *,
        version: int | None = None,
        at: When | None = None,
        offset: int = 0,
        length: int | None = None,
    ) -> File:
        """Return a file with its content; with ``version``, as that change left it.

        ``offset`` and ``length`` select a range of the content, which ends early where the file does. ``size_bytes`` is
        still that of the whole file.

        Here and in `read_into`, `info`, `dir`, `list` and `get`, ``at`` selects an `instant` of the past.

        Raises:
            NoSuchFileError: there is no such file, or that change belongs to another file or deleted this one.
            GoneError: the cluster no longer remembers that version.
        """
        return run(self._core.read(name, version=version, at=at, offset=offset, length=length))

    def read_into(
        self,
        name: AnyName,
        file: Writable,
        *,
        version: int | None = None,
        at: When | None = None,
        offset: int = 0,
        length: int | None = None,
    ) -> File:
        """Write a file's content to a binary file object, in constant memory, and return the file without it.

        If a server fails in the middle, another one sends the rest of the same version. Raises like `read`; part of the
        content may have been written by then.
        """
        return run(self._core.read_into(name, file, version=version, at=at, offset=offset, length=length))

    def read_all(self, prefix: AnyName) -> builtins.list[NamedFile]:
        """Return the files whose names start with a prefix, with their content, as of one instant and sorted by path.

        Raises:
            BadRequestError: there are more than 100,000 files or 64 MiB of content. `dump` streams any amount.
        """
        return run(self._core.read_all(prefix))

    def exists(self, name: AnyName) -> bool:
        """Return whether there is such a file; for a name that ends in ``/``, whether that folder has any files."""
        return run(self._core.exists(name))

    def stat(self, name: AnyName) -> File:
        """Return a file without its content. Raises NoSuchFileError."""
        return run(self._core.stat(name))

    def write(
        self,
        name: AnyName,
        content: Content | Readable,
        *,
        expires_in_seconds: Seconds | None = 0,
        keep_expiry: bool = False,
        attributes: Mapping[str, str] | None = None,
    ) -> int:
        """Create or replace a file and return its version.

        Here and in `cas`, `append` and `patch`, the content can be a binary file object, sent in constant memory.

        Here and in `cas`, an expiry of 0 or None means never. ``keep_expiry`` preserves the file's exact deadline
        instead, and a new file never expires. Combining it with ``expires_in_seconds`` raises ValueError.
        """
        return run(
            self._core.write(
                name, content, expires_in_seconds=expires_in_seconds, keep_expiry=keep_expiry, attributes=attributes
            )
        )

    def cas(
        self,
        name: AnyName,
        version: int,
        content: Content | Readable,
        *,
        expires_in_seconds: Seconds | None = 0,
        keep_expiry: bool = False,
        attributes: Mapping[str, str] | None = None,
    ) -> int:
        """Replace a file if it has the given version, and return the new one. Version 0 means: if there is no file.

        Raises:
            VersionError: the file has another version.
            NoSuchFileError: there is no file, and ``version`` isn't 0.
        """
        return run(
            self._core.cas(
                name,
                version,
                content,
                expires_in_seconds=expires_in_seconds,
                keep_expiry=keep_expiry,
                attributes=attributes,
            )
        )

    def increment(self, name: AnyName, by: int = 1, *, expires_in_seconds: Seconds | None = 0) -> int:
        """Add to a counter, and return the new number. ``by`` may be negative.

        A missing file counts as 0 and gets the expiry. An existing file keeps its deadline.

        Raises:
            BadRequestError: the content or the sum isn't a signed 64-bit decimal integer.
        """
        return run(self._core.increment(name, by, expires_in_seconds=expires_in_seconds))

    def append(
        self,
        name: AnyName,
        content: Content | Readable,
        *,
        expires_in_seconds: Seconds | None = None,
    ) -> int:
        """Add to the end of a file, creating it if necessary, and return its version.

        Without ``expires_in_seconds`` the file's expiry stays the same; 0 means never.
        """
        return run(self._core.append(name, content, expires_in_seconds=expires_in_seconds))

    def patch(self, name: AnyName, offset: int, content: Content | Readable) -> int:
        """Replace the bytes of a file from an offset on, and return its version. A gap is filled with zeros.

        Raises:
            NoSuchFileError: there is no such file.
        """
        return run(self._core.patch(name, offset, content))

    def truncate(self, name: AnyName, size: int) -> int:
        """Shorten a file, or extend it with zeros, and return its version.

        Raises:
            NoSuchFileError: there is no such file.
        """
        return run(self._core.truncate(name, size))

    def delete(self, name: AnyName, version: int | None = None, *, missing_ok: bool = False) -> None:
        """Delete a file; with ``version``, only if the file has it.

        Raises:
            VersionError: the file has another version.
            NoSuchFileError: there is no such file, and ``missing_ok`` is false.
        """
        run(self._core.delete(name, version, missing_ok=missing_ok))

    def touch(self, name: AnyName, expires_in_seconds: Seconds, *, version: int | None = None) -> int:
        """Set when a file expires, 0 for never, and return its version; with ``version``, only if the file has it.

        Raises:
            VersionError: the file has another version.
            NoSuchFileError: there is no such file.
        """
        return run(self._core.touch(name, expires_in_seconds, version=version))

    def set_attributes(self, name: AnyName, attributes: Mapping[str, str]) -> int:
        """Change some attributes of a file, and return its new version. Raises NoSuchFileError.

        An empty value removes its key. The other attributes, the content, the date and the expiry stay the same.
        """
        return run(self._core.set_attributes(name, attributes))

    def copy(self, name: AnyName, target: AnyName, *, attributes: Mapping[str, str] | None = None) -> int:
        """Create or replace ``target`` with a file's content, and return its version. Raises NoSuchFileError.

        The copy never expires, and has the attributes of the original unless others are given.
        """
        return run(self._core.copy(name, target, attributes=attributes))

    def rename(self, name: AnyName, target: AnyName) -> int:
        """Move a file with its date, attributes and expiry, and return its new version. Raises NoSuchFileError.

        A file called ``target`` is replaced. Here and in `copy`, a target such as ``"done/"`` raises ValueError,
        and separating a SQLite database from its journal raises SplitDatabaseError. A transaction can take both.
        """
        return run(self._core.rename(name, target))

    def rename_all(self, prefix: AnyName, target: AnyName, *, allow_loss: bool = False) -> int:
        """Replace a prefix in the names of up to 5,000 files at one instant, and return their number.

        Without ``allow_loss``, taking files out of a locked rule or Object Lock raises DataLossError.
        """
        return run(self._core.rename_all(prefix, target, allow_loss=allow_loss))

    def delete_all(self, prefix: AnyName) -> int:
        """Delete up to 5,000 files with a prefix, such as ``"shop/"`` or ``"shop*"``, at one instant.

        Return their number. ``"shop"`` raises BadRequestError, because it would include ``shopping/``.
        """
        return run(self._core.delete_all(prefix))

    def info(self, name: AnyName, *, at: When | None = None) -> FileInfo:
        """Return all that is known about a file except its content. Raises NoSuchFileError."""
        return run(self._core.info(name, at=at))

    def share(
        self, name: AnyName, *, expires_in_seconds: Seconds = DEFAULT_LINK_SECONDS, endpoint: str | None = None
    ) -> str:
        """Return a link to a file that works without signing in: a presigned URL of the S3 port.

        The link stops working early if the user's key for S3 is replaced, or the user may no longer read the file. A
        user without a key gets one, if it may make one.

        Args:
            name: the file, whose current content the link shows.
            expires_in_seconds: how long the link works; at most 7 days.
            endpoint: the URL at which the recipients reach the S3 port, such as a proxy's; by default a server's own.

        Raises:
            NoSuchFileError: there is no such file.
            BadRequestError: the user has no key, or no server has an S3 address.
        """
        return run(self._core.share(name, expires_in_seconds=expires_in_seconds, endpoint=endpoint))

    def dir(
        self,
        prefix: AnyName = b"",
        *,
        recursive: bool = False,
        after: AnyName = b"",
        limit: int | None = None,
        at: When | None = None,
        skip_unknown: bool = False,
    ) -> tuple[FileInfo, ...]:
        """Return the files and folders in a folder such as ``"photos/"``, at one instant and sorted by path.

        With ``recursive``, return all files below it, and no folders. ``after`` and ``limit`` are as for `list`.
        """
        return run(
            self._core.dir(prefix, recursive=recursive, after=after, limit=limit, at=at, skip_unknown=skip_unknown)
        )

    def list(
        self,
        prefix: AnyName = b"",
        *,
        after: AnyName = b"",
        limit: int | None = None,
        at: When | None = None,
        skip_unknown: bool = False,
    ) -> tuple[ListedFile, ...]:
        """Return the files whose names start with a prefix, sorted by path: up to ``limit``, ``after`` a name."""
        return run(self._core.list(prefix, after=after, limit=limit, at=at, skip_unknown=skip_unknown))

    def update(
        self,
        name: AnyName,
        function: Callable[[bytes], Content],
        *,
        create: bool = True,
        expires_in_seconds: Seconds | None = 0,
    ) -> int:
        """Replace a file's content with the function's result for it, and return the new version.

        The function is called again if another writer changes the file meanwhile. The file keeps its deadline, and its
        attributes except for ``mtime`` and checksums. If there is no such file, the function gets ``b""``, and the new
        file gets ``expires_in_seconds``.

        Raises:
            NoSuchFileError: there is no such file, and ``create`` is false.
            NotAppliedError: the update kept losing to other writers for the client's timeout.
        """
        return run(self._core.update(name, function, create=create, expires_in_seconds=expires_in_seconds))

    def log(
        self, prefix: AnyName = b"", *, since: int | None = None, until: int | None = None
    ) -> tuple[LoggedChange, ...]:
        """Return the changes of files whose names start with a prefix, oldest first.

        These are all that the history has, or those from version ``since`` to ``until``. If earlier changes have left
        the history, a warning is logged; with ``since``, missing changes raise GoneError instead.
        """
        return run(self._core.log(prefix, since=since, until=until))

    def keep(
        self,
        prefix: AnyName,
        *,
        days: float | timedelta | None = None,
        versions: int | None = None,
        lock: bool = False,
        allow_loss: bool = False,
    ) -> None:
        """Make or replace the rule that keeps earlier versions of the files with a prefix. Only its admins may.

        A version stays until it was replaced ``days`` ago, or until its file has ``versions`` newer kept ones. Without
        limits it stays for ever. Limits that would remove versions at once raise DataLossError, unless you pass
        ``allow_loss``.

        With ``lock``, not even an admin can remove a version before its ``days`` are over. From then on the rule can
        only be lengthened, until the operator calls `unlock`.
        """
        run(self._core.keep(prefix, days=days, versions=versions, lock=lock, allow_loss=allow_loss))

    def preview_keep(
        self, prefix: AnyName, *, days: float | timedelta | None = None, versions: int | None = None
    ) -> int:
        """Return how many kept versions `keep` would remove with these limits, and change nothing."""
        return run(self._core.preview_keep(prefix, days=days, versions=versions))

    def unlock(self, prefix: AnyName) -> None:
        """Lift all protection under a prefix, as the operator. Raises NoSuchFileError if there is none."""
        run(self._core.unlock(prefix))

    def leave_out(self, prefix: AnyName) -> None:
        """Keep no new versions of the files with a prefix, although a rule covers them. `stop_keeping` undoes this.

        Raises NoSuchFileError if no rule covers them.
        """
        run(self._core.leave_out(prefix))

    def stop_keeping(self, prefix: AnyName) -> None:
        """End the rule for a prefix. What it has kept stays within its limits. Raises NoSuchFileError."""
        run(self._core.stop_keeping(prefix))

    def rules(self, prefix: AnyName = b"") -> tuple[Rule, ...]:
        """Return the rules that apply to any name with a prefix, including ended ones that still have versions."""
        return run(self._core.rules(prefix))

    def versions(self, name: AnyName, *, limit: int | None = None) -> tuple[FileVersion, ...]:
        """Return the versions of a file that can be read, and its deletions, newest first. Raises NoSuchFileError."""
        return run(self._core.versions(name, limit=limit))

    def instant(self, name: AnyName, at: When, *, skip_unknown: bool = False) -> Instant:
        """Return the version and date that ``at`` stands for, for a file or a folder such as ``"photos/"``.

        ``at`` is a version, a datetime (in local time unless it has a zone), or a timedelta for an age. Pass the
        result's version as ``at`` to let several requests see the same instant.

        Raises:
            UnknownPastError: no rule has kept all that existed then. With ``skip_unknown``, the result for a folder
                names these files instead, and `dir`, `list`, `get` and `revert_all` leave them out.
        """
        return run(self._core.instant(name, at, skip_unknown=skip_unknown))

    def revert(
        self, name: AnyName, version: int, *, allow_loss: bool = False, lock: locking.HeldLock | None = None
    ) -> int:
        """Give a file the content and attributes of an earlier version, and return its new version.

        An existing file keeps its deadline, and a deleted one gets the TTL of that version. A warning is logged if the
        file may thus have gained or lost an expiry.
        Raises NoSuchFileError if the version can't be read, and BadRequestError for a lock or if a file and a
        folder would get the same name. With ``lock``, raises LockLostError instead of reverting once that is lost.
        Raises DataLossError and SplitDatabaseError as `undo` does.
        """
        return run(self._core.revert(name, version, allow_loss=allow_loss, lock=lock))

    def revert_all(
        self,
        prefix: AnyName,
        at: When,
        *,
        exclude: str | Iterable[str] = (),
        skip_unknown: bool = False,
        allow_loss: bool = False,
        lock: locking.HeldLock | None = None,
    ) -> int:
        """Make the files with a prefix what they were then, at one instant, and return how many have changed.

        Newer files are deleted, whoever wrote them; `undo` spares the work of others.
        Raises UnknownPastError, and BadRequestError if over 5,000 files have changed since.
        Existing files keep their deadlines. Files that have expired stay absent, unless they were permanent then.
        With ``lock``, or if files are excluded or skipped, any number of files is reverted, in transactions of up to
        500. Raises LockLostError instead of changing anything once that lock is lost.
        Raises LockHeldError if a mount has locked a file that would change, or its database.
        Raises DataLossError and SplitDatabaseError as `undo` does.
        """
        from fileserver.client.undo import reverting  # noqa: PLC0415 - it takes time, and few need it

        options = {"skips_unknown": skip_unknown, "allows_loss": allow_loss}
        return run(reverting.revert_for_user(self.session, encode_prefix(prefix), at, exclude, lock, **options))

    def undo(
        self,
        path: AnyName,
        since: When,
        *,
        until: When | None = None,
        by: str | bytes | None = None,
        only_deletes: bool = False,
        skip_changed: bool = False,
        allow_loss: bool = False,
        lock: locking.HeldLock | None = None,
    ) -> int:
        """Take back the changes to a file, or to a folder that ends in ``/``, and return how many files have changed.

        Each file that was changed in the period returns to its state just before the first of those changes. Up to 500
        files are changed atomically, and more in batches. An undo can safely be repeated.

        Args:
            path: the file or folder.
            since: the first change to take back, as a version, a datetime, or a timedelta for an age.
            until: the last one; by default now.
            by: only the changes of this user count, or without users those of this client name.
            only_deletes: only deletions count.
            skip_changed: leave the files alone that are in the way, and log a warning.
            allow_loss: go ahead even if replaced or deleted content can't be brought back.
            lock: a held lock or a term. Nothing is changed once it is lost.

        Raises:
            DataLossError: neither a retention rule nor the history would keep content that is replaced or deleted.
            SplitDatabaseError: a SQLite database would go back without its journal, or the reverse.
            ChangedAgainError: a file has a later change that isn't being taken back, or is half of a rename.
            UnknownPastError: neither a retention rule nor the history has an earlier state.
            LockHeldError: a mount has locked a file that would change, or its database.
            LockLostError: ``lock`` was lost. Earlier batches stay done.
            OutcomeUnknownError: the undo has stopped partway. The message says how to finish it.
        """
        core = self._core
        return run(
            core.undo(
                path,
                since,
                until=until,
                by=by,
                only_deletes=only_deletes,
                skip_changed=skip_changed,
                allow_loss=allow_loss,
                lock=lock,
            )
        )

    def purge(self, name: AnyName, version: int | None = None) -> int:
        """Remove a file's earlier versions and deletions for good, or one of them, and return their number.

        Only admins may. Without ``version``, the number leaves out those that only the history had. Raises
        NoSuchFileError if ``version`` is neither kept nor in the history.
        """
        return run(self._core.purge(name, version))

    def purge_all(self, prefix: AnyName) -> int:
        """Remove the earlier versions of all files with a prefix for good, and return how many a rule had kept."""
        return run(self._core.purge_all(prefix))

    def leader(self, name: AnyName) -> Leader | None:
        """Return who leads in the `election` of this name; None if nobody does."""
        return run(self._core.leader(name))

    def status(self) -> dict[str, Any]:
        """Return the status of any one of the servers."""
        return run(self._core.status())

    def change_members(self, members_index: int, document: str) -> None:
        """Begin to change the servers of the cluster; `quintet-fs members` does this.

        Args:
            members_index: the value of the present members in the status.
            document: the new ones as JSON; see :mod:`fileserver.server.backend.members`.

        Raises:
            VersionError: the members have changed meanwhile.
        """
        run(self._core.change_members(members_index, document))

    def move_leader(self, server_id: int) -> None:
        """Begin to let this server lead; `quintet-fs leader --to` does this. The status tells when it does."""
        run(self._core.move_leader(server_id))

    def checkpoint(self, name: str) -> None:
        """Let all servers hash what they have now; `quintet-fs verify` does this. Their status has the digests."""
        run(self._core.checkpoint(name))

    def compare(self, checkpoint: str, digest: str) -> None:
        """Tell a server the digest of most servers. If its own is another one, it stops."""
        run(self._core.compare(checkpoint, digest))

    def scan(self, prefix: AnyName = b"") -> Iterator[ListedFile]:
        """Iterate over the files whose names start with a prefix, by path, fetching a page at a time.

        Unlike `list`, this isn't the state at one instant. A file that exists all the time appears exactly once.
        """
        return iter(Scan(self._core, prefix).next_blocking, None)

    def dump(self, prefix: AnyName = b"") -> dumping.Dump:
        """Return a context manager that streams the files with a prefix and their content, as of one instant."""
        from fileserver.client.dump import Dump  # noqa: PLC0415 - it takes time, and few need it

        return Dump(self.session, prefix)

    def put(
        self,
        local: AnyPath,
        path: AnyName | None = None,
        *,
        delete: bool = False,
        exclude: str | Iterable[str] = (),
        dry_run: bool = False,
        force: bool = False,
        allow_loss: bool = False,
    ) -> Summary:
        """Upload a local file, or a directory's contents into a folder, as ``quintet-fs put`` does.

        Args:
            local: the source.
            path: the target, as a path and not a name. By default it is the last component of ``local``.
            delete: whether to delete what the source doesn't have.
            exclude: patterns of ``.gitignore``. What matches is neither transferred nor deleted.
            dry_run: whether only to find out what would be done.
            force: whether to transfer unchanged files too.
            allow_loss: whether ``delete`` may empty the target if the source has no files.

        Raises:
            DataLossError: the source has no files, and ``delete`` would empty the target.
            SplitDatabaseError: a SQLite database would be separated from its journal.
            IncompleteError: some files have failed, and the others are done.
            ClientError: the cluster has failed. Calling this again does the rest.
        """
        from fileserver.client.transfer import methods  # noqa: PLC0415 - it takes time, and few need it

        job = methods.Job(self._current_options(), delete, exclude, dry_run, force, allow_loss=allow_loss)
        return methods.run_in_thread(job.put, local, path)

    def get(
        self,
        path: AnyName,
        local: AnyPath | None = None,
        *,
        delete: bool = False,
        exclude: str | Iterable[str] = (),
        dry_run: bool = False,
        force: bool = False,
        all_links: bool = False,
        at: When | None = None,
        skip_unknown: bool = False,
        allow_loss: bool = False,
    ) -> Summary:
        """Download a file, or a folder's contents into a directory, as ``quintet-fs get`` does. See `put`.

        ``all_links`` allows symbolic links that point outside of the directory. Raises NoSuchFileError if there are no
        such files.
        """
        from fileserver.client.transfer import methods  # noqa: PLC0415 - it takes time, and few need it

        job = methods.Job(
            self._current_options(), delete, exclude, dry_run, force, all_links, skip_unknown, allow_loss=allow_loss
        )
        return methods.run_in_thread(job.get, path, local, at)

    def transaction(self, *, lock: locking.HeldLock | None = None) -> Transaction:
        """Return a context manager that collects changes, and makes all of them at one instant at the end.

        With ``lock``, a held lock or an election's term, the transaction commits only while that is still held.

        Raises:
            LockLostError: the lock was lost or released, so nothing was changed.
            VersionError: a file had another version, so nothing was changed. Its ``name`` says which.
            NoSuchFileError: a file was missing, so nothing was changed.
        """
        if lock is None:
            return Transaction(self.session)
        from fileserver.client.locks.fence import Fence  # noqa: PLC0415 - it takes time, and few need it

        return Transaction(self.session, Fence(self.session, lock))

    def watch(self, prefix: AnyName = b"", *, after: int | None = None, with_content: bool = True) -> watching.Watch:
        """Return an iterator over the changes of files whose names start with a prefix: none missing, none repeated.

        It waits for the next change, and switches to another server when its own one fails. It begins after version
        ``after``, or now.

        If the cluster no longer remembers what comes next, there is a change ``reset``, which means: forget what you
        know. The files as they are now follow, each as a ``write``, and then new changes.

        Each change holds its content in memory. To watch large files, turn ``with_content`` off; no files follow a
        ``reset`` then.
        """
        from fileserver.client.watches.watch import Watch, Watcher  # noqa: PLC0415 - it takes time, and few need it

        watch = Watch(Watcher(self.session, prefix, after, with_content=with_content))
        self._watches.add(watch)
        return watch

    def mirror(self, prefix: AnyName = b"") -> mirroring.Mirror:
        """Load the files whose names start with a prefix into a read-only mapping that is kept up to date.

        It never shows half of a transaction, and can be read while the cluster is unreachable. Close it, or use it in a
        ``with`` statement.
        """
        from fileserver.client.watches.mirror import Mirror  # noqa: PLC0415 - it takes time, and few need it

        return Mirror(self.session, prefix)

    def lock(self, name: AnyName, *, lease_seconds: Seconds = 10, wait_seconds: Seconds | None = None) -> locking.Lock:
        """Return a context manager that holds a lock, which is a file of this name.

        The ``with`` statement waits for the lock, or raises LockHeldError after ``wait_seconds``. It gives a
        :class:`HeldLock`. If this program ends or is cut off, others can have the lock after ``lease_seconds``.
        Waiters get it in the order of their arrival.

        Raises:
            LockLostError: at the end, the lock wasn't held any more.
        """
        return self._lock(name, None, lease_seconds, wait_seconds)

    def election(
        self, name: AnyName, value: Content, *, lease_seconds: Seconds = 10, wait_seconds: Seconds | None = None
    ) -> locking.Lock:
        """Return a context manager that waits until this candidate leads, and resigns at its end.

        It is a `lock` whose file holds ``value``, such as the candidate's address. Anybody can get that from `leader`
        and `watch_leader`.
        """
        return self._lock(name, encode_content(value), lease_seconds, wait_seconds)

    def campaign(
        self,
        name: AnyName,
        value: Content,
        function: Callable[[locking.HeldLock], T],
        *,
        lease_seconds: Seconds = 10,
    ) -> T:
        """Call ``function(term)`` whenever this client leads the `election`, and return its result.

        Campaign again if the term is lost before the function returns, or if the function raises LockLostError,
        NotAppliedError or OutcomeUnknownError. Any other exception ends the term and propagates.

        Raises:
            ClientError: the client was closed, or the cluster refuses the election.
        """
        from fileserver.client.locks.campaign import Campaign  # noqa: PLC0415 - it takes time, and few need it
        from fileserver.client.locks.contender import Terms  # noqa: PLC0415 - likewise

        terms = Terms.checked(name, encode_content(value), lease_seconds, None)
        campaign = Campaign(self.session, terms, self._waiters)
        self._campaigns.add(campaign)
        return campaign.run_blocking(function)

    def announce(self, name: AnyName, content: Content, *, lease_seconds: Seconds = 10) -> announcing.Announcement:
        """Return a context manager that keeps a file in existence during its block, for service discovery.

        The file replaces any other of that name. It expires within ``lease_seconds`` if this process dies, and comes
        back after an outage or a deletion. A file that somebody else writes over it is left alone.
        """
        from fileserver.client.locks.announcement import Announcement  # noqa: PLC0415 - it takes time, and few need it
        from fileserver.client.locks.contender import Terms  # noqa: PLC0415 - likewise

        return Announcement(self.session, Terms.checked(name, encode_content(content), lease_seconds, None))

    def watch_leader(self, name: AnyName) -> locking.LeaderWatch:
        """Return an iterator over the leaders of an `election`, beginning with the present one. None means nobody."""
        from fileserver.client.locks.election import Observer  # noqa: PLC0415 - it takes time, and few need it
        from fileserver.client.locks.lock import LeaderWatch  # noqa: PLC0415 - likewise

        watch = LeaderWatch(Observer(self.session, name))
        self._watches.add(watch)
        return watch

    def _lock(self, name: AnyName, value: bytes | None, lease: Seconds, wait: Seconds | None) -> locking.Lock:
        from fileserver.client.locks.contender import Contender, Terms  # noqa: PLC0415 - it takes time, and few need it
        from fileserver.client.locks.lock import Lock  # noqa: PLC0415 - likewise

        terms = Terms.checked(name, value, lease, wait)

        def new_contender() -> Contender:
            contender = Contender(self.session, terms, self._waiters)
            self._contenders.add(contender)
            return contender

        return Lock(new_contender)

    def _current_options(self) -> ClientOptions:
        """Return the options with the servers that are known by now."""
        return self._options._replace(servers=self.session.servers.known)

    @property
    def users(self) -> Users:
        """Where admins manage users and quotas."""
        from fileserver.client.access.users import Users  # noqa: PLC0415 - it takes time, and few need it

        return Users(self.session)
