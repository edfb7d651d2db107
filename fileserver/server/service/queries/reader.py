"""Answers queries from a store that is recent enough."""

from __future__ import annotations

import hmac
import re
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Final, TypeAlias, assert_never

import attrs

from fileserver.model import answers, queries
from fileserver.model.access.token_hashes import matches_hash
from fileserver.model.access.users import ANONYMOUS, ANYONE, GET, LEVELS, Author, Rights, User, is_within
from fileserver.model.admin import AdminRequest, ChangeMembers, Compare, Invite, Join, MoveLeader, Stop, Top
from fileserver.model.answers import DONE, Answer, Contents, Excerpt, Files
from fileserver.model.copies.progress import find_webhook
from fileserver.model.errors import (
    IMPORTING,
    LEASE_LOST,
    NO_UPLOAD,
    NOT_FOUND,
    Denied,
    Error,
    Gone,
    Invalid,
    NotApplied,
    Reason,
)
from fileserver.model.events import Event
from fileserver.model.files import File, Name
from fileserver.model.health.status import public_part
from fileserver.model.keeping.kept import NO_FATE, At
from fileserver.model.multipart import LISTED_MAX
from fileserver.model.names import text_of
from fileserver.model.s3.buckets import BucketSettings, is_bucket
from fileserver.protocol.details import format_date
from fileserver.server.service.access import AccessControl
from fileserver.server.service.accounting.activity import Activity
from fileserver.server.service.backend import Backend
from fileserver.server.service.caller import Caller, guarded
from fileserver.server.service.queries.links import LinkSigner
from fileserver.store.commands.lock_handlers import visible_claims
from fileserver.store.queries.fates import Fates, has_fates
from fileserver.store.queries.listings import find_version
from fileserver.store.queries.past import Past
from fileserver.store.queries.protected import with_retention_date
from fileserver.store.tables.history import search

Admit: TypeAlias = Callable[[Invite | Join, Author], answers.Status | Error]

_TITLES: Final = {Stop: "stop", ChangeMembers: "members", MoveLeader: "leader", Compare: "compare"}
_PAGE_USERS: Final = 100
_is_reusable_salt: Final = re.compile(rb"[0-9a-z]{1,64}").fullmatch


class Reader:
    """Answers the queries whose answer comes in one piece."""

    def __init__(
        self,
        backend: Backend,
        access: AccessControl,
        activity: Activity,
        links: LinkSigner,
        admit: Admit | None,
        *,
        may_stop: bool,
    ) -> None:
        """``admit`` is None without the authority's key. ``may_stop`` says whether clients can stop the server."""
        self._admit: Final = admit
        self._backend: Final = backend
        self._store: Final = backend.store
        self._past: Final = Past(backend.store)
        self._access: Final = access
        self._activity: Final = activity
        self._links: Final = links
        self.may_stop: Final = may_stop
        self._status: answers.Status | None = None

    def answer(self, caller: Caller, query: queries.SimpleQuery | AdminRequest) -> Answer | Error | None:  # noqa: C901 - a case for each
        """Answer a query whose barrier has passed.

        None means that it has to wait: the caller then gets ``synchronized`` and asks again, or gets ``failed``.
        """
        if self._store.is_unloaded and not isinstance(query, queries.SignIn | queries.GetStatus | AdminRequest):
            return NotApplied(Reason.CATCHING_UP)
        match query:
            case queries.ReadRange():
                return self._read_range(caller, query)
            case queries.Read():
                return self.read(caller, query.name, query.version, "read")
            case queries.Stat():
                found = self.read(caller, query.name, None, "stat")
                return answers.Metadata(found.file, found.clock_us) if isinstance(found, Contents) else found
            case queries.Info():
                # Without a replaced version this gives 0, which no file has. The permission is checked all the same.
                version = (
                    search.replaced_version(self._store.history, query.name) if query.is_replaced else query.version
                )
                return self._describe(caller, query.name, version)
            case queries.FindFile():
                return self._find_file(caller, query.identity)
            case queries.ListLocks():
                return self._list_locks(caller, query)
            case queries.FindVersion():
                return self._find_version(caller, query)
            case queries.ReadMany():
                return self._read_many(caller, query.names)
            case queries.ReadEntry():
                return self._read_entry(caller, query.version)
            case queries.ListUploads():
                return self._list_uploads(caller, query)
            case queries.ListParts():
                return self._list_parts(caller, query)
            case queries.SignIn():
                self._activity.before_sign_in(caller)
                return DONE if self._access.sign_in(caller, query) else None
            case queries.GetKey():
                return self._get_key(query.name)
            case queries.GetBucket():
                return self._get_bucket(caller, query)
            case queries.MayWrite():
                return self._may_write(caller, query)
            case queries.Share():
                return self._share(caller, query)
            case queries.CheckSecret():
                return self._check_secret(caller, query)
            case queries.GetRights():
                return self._get_rights(caller)
            case queries.ListCopyRecords():
                return self._list_copy_records(caller, query)
            case queries.FindWebhook():
                return self._find_webhook(caller, query)
            case queries.ListQuotas():
                return self._list_quotas(caller)
            case queries.GetStatus():
                return self._get_status(caller, query)
            case Stop() | ChangeMembers() | MoveLeader() | Compare():
                return self._administer(caller, query) or DONE
            case Top():
                return self._top(caller)
            case Invite() | Join():
                return self._admission(caller, query)
            case _:
                assert_never(query)

    def _get_status(self, caller: Caller, query: queries.GetStatus) -> answers.Status:
        if self._status is None:
            self._status = answers.Status(self._backend.status())
        status = self._status
        if not self._access.rights(caller).has_all:
            status = answers.Status(public_part(status.values))
        if query.with_directory:
            status = answers.Status({**status.values, **self._backend.directory_status()})
        return status

    def forget_status(self) -> None:
        """Compute the status anew for the next query. Those of one barrier share it, since thousands may ask."""
        self._status = None

    # Files

    def read(
        self, caller: Caller, name: Name, version: int | At | None, title: str, *, with_content: bool = True
    ) -> Contents | Error | None:
        """Answer a `Read`. ``title`` names the request in the audit log. ``with_content`` is for kept versions."""
        store = self._store
        if store.unfinished_import is not None:
            return IMPORTING  # Files that haven't been loaded yet would appear to be missing.
        if store.is_unloaded:
            return NotApplied(Reason.CATCHING_UP)
        file = store.table.get(name)
        if store.users.by_name and not name.startswith(store.users.rights(caller.author).read):
            wants_current = version is None or (file is not None and version == file.version)
            if not self._access.may_use_public(caller, GET, name) or not wants_current:
                return self._access.deny(caller, title, name)
            if file is not None:
                file = store.buckets.public_view(name, file)
        if version is not None and (file is None or file.version != version):
            return self.read_past(caller, name, version, with_content=with_content)
        if file is None:
            return NOT_FOUND
        if not file.deadline_us:
            return Contents(file, 0)
        clock_us = self._backend.clock_us()
        if file.deadline_us > clock_us:
            return Contents(file, clock_us)
        self._wait_for_expiry(caller, file.deadline_us)
        return None

    def _read_range(self, caller: Caller, query: queries.ReadRange) -> Excerpt | Error | None:
        found = self.read(caller, query.name, query.version, "read", with_content=False)
        if not isinstance(found, Contents):
            return found
        file = self.with_details(query.name, found.file)
        content = found.file.content
        if query.start or query.length < file.size or not content:
            content = self._past.range_of(query.name, found.file, query.start, query.start + query.length)
        return Excerpt(file, found.clock_us, content, query.with_details, query.with_identity, query.with_flags)

    def _describe(self, caller: Caller, name: Name, version: int | At | None) -> answers.Details | Error | None:
        found = self.read(caller, name, version, "info", with_content=False)
        if not isinstance(found, Contents):
            return found
        fate = NO_FATE
        if has_fates(self._store) and name.startswith(self._access.rights(caller).read):  # Not for the public.
            fate = self.fates([name]).of(name, found.file.version)
        return answers.Details(name, self.with_details(name, found.file), found.clock_us, fate)

    def fates(self, names: Sequence[Name]) -> Fates:
        """Return the fates of some files at this moment."""
        return Fates(self._store, self._backend.clock_us(), self._backend.latest_date_us(), names)

    def _find_file(self, caller: Caller, identity: int) -> answers.Details | Error | None:
        name = self._store.table.name_of(identity)
        if name is None or not name.startswith(self._access.rights(caller).read):
            return NOT_FOUND  # A denial would reveal that there is such a file.
        return self._describe(caller, name, None)

    def _list_locks(self, caller: Caller, query: queries.ListLocks) -> answers.Locks | Error:
        store = self._store
        readable = self._access.rights(caller).read
        if not readable:
            return self._access.deny(caller, "locks")
        user = self._access.user_of(caller) if store.users.by_name else b""
        if not store.locks.is_alive(query.lease, user, store.clock_us):
            return LEASE_LOST
        return answers.Locks(visible_claims(store, query.lease, query.identity, readable))

    def _share(self, caller: Caller, query: queries.Share) -> answers.Link | Error | None:
        found = self.read(caller, query.name, None, "share")
        if not isinstance(found, Contents):
            return found
        return self._links.sign(query, found.file, self._access.user_of(caller))

    def with_details(self, name: Name, file: File) -> File:
        """Complete a version that only the history has. A file from before dates gets the date of the upgrade."""
        if file.modified_us:
            return file
        is_recent = self._past.version(name, file.version, with_content=False) is None
        return search.with_details(self._store.history, name, file) if is_recent else self._store.dated(file)

    def _find_version(self, caller: Caller, query: queries.FindVersion) -> answers.FoundVersion | Error | None:
        if not query.name.startswith(self._access.rights(caller).read):  # The versions of public files are private.
            return self._access.deny(caller, "version", query.name)
        found = self.read(caller, query.name, None, "version")
        if found is None or (found != NOT_FOUND and not isinstance(found, Contents)):
            return found
        if (version := find_version(self._store, query.name, query.id)) is None:
            return NOT_FOUND
        clock_us = self._backend.clock_us()
        version = with_retention_date(version, clock_us, self._backend.latest_date_us())
        version = version._replace(file=self._store.dated(version.file))
        if not query.length or version.is_deletion:
            return answers.FoundVersion(version, clock_us)
        part = self._read_range(caller, queries.ReadRange(query.name, query.start, query.length, version.file.version))
        return answers.FoundVersion(version, clock_us, part.content) if isinstance(part, Excerpt) else part

    def _read_many(self, caller: Caller, names: tuple[Name, ...]) -> Files | Error | None:
        store = self._store
        if store.unfinished_import is not None:
            return IMPORTING
        if store.users.by_name:
            readable = self._access.rights(caller).read
            for name in names:
                if not (name.startswith(readable) or self._access.may_use_public(caller, GET, name)):
                    return self._access.deny(caller, "read", name)
        files = [*map(store.lookup, names)]
        clock_us = self._backend.clock_us()
        due = [file.deadline_us for file in files if file is not None and 0 < file.deadline_us <= clock_us]
        if not due:
            return Files(files, clock_us)
        self._wait_for_expiry(caller, max(due))
        return None

    def _wait_for_expiry(self, caller: Caller, deadline_us: int) -> None:
        """Wait until the store has removed a file. Only the log decides when it is gone, not this server's clock."""
        self._backend.wait_for_clock(deadline_us, partial(guarded, caller, _end_wait, caller))

    # Multipart uploads

    def _list_uploads(self, caller: Caller, query: queries.ListUploads) -> answers.UploadList | Error:
        prefixes = self._access.rights(caller).readable(query.prefix)
        if not prefixes:
            return self._access.deny(caller, "uploads", query.prefix)
        uploads = self._store.multipart.scan(prefixes, query.start, query.after)
        return answers.UploadList([*islice(uploads, min(query.limit, LISTED_MAX))], self._backend.clock_us())

    def _list_parts(self, caller: Caller, query: queries.ListParts) -> answers.PartList | Error:
        if not query.name.startswith(self._access.rights(caller).read):
            return self._access.deny(caller, "parts", query.name)
        upload = self._store.multipart.get(query.name, query.upload)
        if upload is None:
            return NO_UPLOAD
        limit = min(query.limit, LISTED_MAX)
        numbers = sorted(number for number in upload.parts if number > query.after)[:limit]
        parts = {number: upload.parts[number] for number in numbers}
        return answers.PartList(upload._replace(parts=parts), self._backend.clock_us())

    # Earlier versions

    def read_past(self, caller: Caller, name: Name, version: int | At, *, with_content: bool) -> Contents | Error:
        """Return a version that isn't current. The permission to read must have been checked."""
        if isinstance(version, At):
            if error := self._past.nonexistent(version.version):
                return error
            found = self._past.file(name, version.version, with_content=with_content)
            if isinstance(found, File):
                return Contents(found, self._backend.clock_us())
            return found or NOT_FOUND
        file = self._past.version(name, version, with_content=with_content)
        if file is None and name.startswith(self._access.rights(caller).write):
            file = self._past.version_in_net(name, version, with_content=with_content)
        if file is not None:
            return Contents(file, self._backend.clock_us())
        is_purged = self._store.is_purged(name, version)
        if not is_purged and (file := search.replaced_file(self._store.history, name, version)):
            return Contents(file, 0)
        event = self._event(version)
        if not isinstance(event, Event):
            return event
        file = self._store.history.file(version) if event.name == name else None
        return NOT_FOUND if file is None else Contents(file, event.clock_us)

    def _read_entry(self, caller: Caller, version: int) -> answers.EventContent | Error:
        if self._store.unfinished_import is not None:
            return IMPORTING
        event = self._event(version)
        if not isinstance(event, Event):
            return event
        if not event.name.startswith(self._access.rights(caller).read):
            return self._access.deny(caller, "entry", event.name)
        return answers.EventContent(event)

    def _event(self, version: int) -> Event | Error:
        history = self._store.history
        if not 0 < version <= self._store.version:
            return NOT_FOUND
        if version < history.first_with_content:
            return Gone(history.first_with_content)
        event = history.change(version)
        if event.content is None or self._store.is_purged(event.name, version):
            return Gone(version + 1)
        return event

    # Administration

    def list_users(self, caller: Caller, query: queries.UserQuery) -> Iterator[answers.Users | answers.Status | Error]:
        """Yield the users page by page, as they were at the first one."""
        rights = self._access.rights(caller)
        own_name = self._access.user_of(caller)
        table = self._store.users
        if rights.admin:
            users = [*map(table.by_name.__getitem__, table.names)]
        else:  # Anybody can ask, so this mustn't take longer with more users.
            users = [table.by_name[own_name]] if own_name in table.by_name else []
        is_denied = bool(table.by_name)
        for start in range(0, len(users), _PAGE_USERS):
            page = users[start : start + _PAGE_USERS]
            page = [user for user in page if user.name == own_name or rights.cover(user.permissions)]
            if page:
                is_denied = False
            if isinstance(query, queries.ListSecrets):
                yield answers.Status({text_of(user.name): self._secrets_of(user) for user in page})
            elif query.is_complete:
                yield answers.Users(page, {user.name: user.salt for user in page if _is_reusable_salt(user.salt)})
            else:
                yield answers.Users([*map(_as_released, page)])
        if is_denied:
            yield self._access.deny(caller, "users")

    def _secrets_of(self, user: User) -> dict[str, object]:
        offset_us = time.time_ns() // 1000 - self._backend.clock_us()
        old = []
        for each in user.old_secrets:
            ends = format_date(round(each.deadline_us + offset_us, -6))
            old.append({"kind": "key" if each.is_key else "token", "set": format_date(each.set_us), "ends": ends})
        token_set = format_date(user.token_set_us) if user.token else None
        found = {
            "expires": format_date(user.expires_us),
            "is_expired": user.is_expired,
            "token_set": token_set,
            "token_set_by": text_of(user.token_set_by) or None,
            "token_used": format_date(user.token_used_us),
            "key_set": format_date(user.key_set_us),
            "key_set_by": text_of(user.key_set_by) or None,
            "key_used": format_date(user.key_used_us),
        }
        admins_may_invite = self._admit is not None and not self._store.admissions.members_restricted
        may_invite = admins_may_invite and Rights.of(user.permissions).has_all
        tokens = {"made_after": format_date(self._store.admissions.revoked_us)} if may_invite else None
        return {"has_key": bool(user.key), **found, "old_secrets": old, "join_tokens": tokens}

    def _check_secret(self, caller: Caller, query: queries.CheckSecret) -> answers.Status | Error:
        """Compare a secret, but only for a client that could replace it."""
        rights = self._access.rights(caller)
        users = self._store.users
        user = users.by_name.get(query.name)
        is_admin = bool(rights.admin) and (user is None or rights.cover(user.permissions))
        if not (is_admin or users.has_current_token(caller.author, query.name)):
            return self._access.deny(caller, "check secret", query.name)
        return answers.Status(
            {
                "is_token": user is not None and matches_hash(user.token, query.secret),
                "is_key": user is not None and hmac.compare_digest(user.key, query.secret),
                "is_revoked": users.revoked.of(query.name).include(query.secret),
            }
        )

    def _get_key(self, name: Name) -> answers.Key | answers.Done | Error:
        """Reveal a secret. The front end has made sure that the caller is this server's gateway."""
        users = self._store.users.by_name
        if not users:
            return DONE
        user = users.get(name)
        if user is None or not user.key or user.is_expired:
            return NOT_FOUND
        old_keys = tuple(answers.Key(each.credential, each.secret) for each in user.old_secrets if each.is_key)
        return answers.Key(user.key_credential, user.key, old_keys)

    def _get_bucket(self, caller: Caller, query: queries.GetBucket) -> BucketSettings | Error:
        """Return settings. The front end has made sure that a caller who claims to be the gateway is."""
        if self._store.unfinished_import is not None:
            return IMPORTING
        is_allowed = query.is_for_gateway or query.name.startswith(self._access.rights(caller).admin)
        if not is_allowed or not is_bucket(query.name):
            return self._access.deny(caller, "bucket", query.name)
        return self._store.buckets.settings_of(query.name)

    def _may_write(self, caller: Caller, query: queries.MayWrite) -> answers.Done | Error:
        name = query.name
        writable = self._access.rights(caller).write
        is_allowed = name.startswith(writable) or (query.is_prefix and any(each.startswith(name) for each in writable))
        return DONE if is_allowed else self._access.deny(caller, "change", name)

    def _get_rights(self, caller: Caller) -> answers.Status:
        rights = self._access.rights(caller)
        users = self._store.users.by_name
        name = self._access.user_of(caller)
        user = users.get(name)
        # Everybody has these permissions, so they are no secret, although only admins can list their user.
        open_to_all = Rights.of(users[ANYONE].permissions).read if ANYONE in users else ()
        return answers.Status(
            {
                "read": [each.decode(errors="replace") for each in rights.read],
                "write": [each.decode(errors="replace") for each in rights.write],
                "admin": [each.decode(errors="replace") for each in rights.admin],
                "anyone_reads": [each.decode(errors="replace") for each in open_to_all],
                "user": text_of(name),
                "is_admin": rights.has_all,
                "is_signed_out": bool(users) and not name,
                "needs_key": user is not None and not user.key and not rights.cover(user.permissions),
            }
        )

    def _list_copy_records(self, caller: Caller, query: queries.ListCopyRecords) -> answers.CopyRecords | Error:
        if self._store.unfinished_import is not None:
            return IMPORTING
        records = []
        if is_within(query.prefix, self._access.rights(caller).read):
            for record in self._store.copies.overlapping(query.prefix):
                changes = record.changes if query.with_changes else ()
                records.append(record._replace(changes=changes, user=b"").limited_to(query.prefix))
        return answers.CopyRecords(records)

    def _find_webhook(self, caller: Caller, query: queries.FindWebhook) -> answers.FoundWebhook | Error:
        if self._store.unfinished_import is not None:
            return IMPORTING
        if not is_within(query.prefix, self._access.rights(caller).read):
            return self._access.deny(caller, "webhook", query.prefix)
        record = find_webhook(self._store.progress_records, query.prefix, query.key)
        return NOT_FOUND if record is None else answers.FoundWebhook(record)

    def _list_quotas(self, caller: Caller) -> answers.Quotas | Error:
        if self._store.unfinished_import is not None:
            return IMPORTING
        rights = self._access.rights(caller)
        return answers.Quotas([quota for quota in self._store.quotas if rights.readable(quota.prefix)])

    def _top(self, caller: Caller) -> answers.Status | Error:
        if not self._access.rights(caller).has_all:
            return self._access.deny(caller, "top")
        caller.tally.is_observer = True
        return answers.Status(self._activity.report(self._backend.clock_us()))

    def _admission(self, caller: Caller, request: Invite | Join) -> answers.Status | Error:
        if isinstance(request, Invite) and (denial := self._access.check_members_change(caller, "invite")):
            return denial
        if self._admit is None:
            return Invalid(Reason.NO_AUTHORITY)
        answer = self._admit(request, caller.author or ANONYMOUS)
        if isinstance(answer, answers.Status) and isinstance(request, Invite):
            self._access.record(caller, "invitation made", seconds=b"%d" % request.seconds)
        elif isinstance(answer, answers.Status):
            self._access.record(caller, "server admitted", id=str(answer.values["id"]).encode())
        elif isinstance(answer, Denied):
            self._access.deny(caller, "join")
        return answer

    def _administer(self, caller: Caller, request: Stop | ChangeMembers | MoveLeader | Compare) -> Error | None:
        if isinstance(request, Stop) and not self.may_stop:
            return Invalid(Reason.MAY_NOT_STOP)
        if not self._access.rights(caller).has_all:
            return self._access.deny(caller, _TITLES[type(request)])
        if isinstance(request, ChangeMembers) and (denial := self._access.check_members_change(caller, "members")):
            return denial
        if isinstance(request, Stop):
            return None  # The front end stops the server once it has replied.
        error = self._backend.administer(request)
        if error is None and isinstance(request, ChangeMembers):
            self._access.record(caller, "members requested", members=request.document)
        return error


def _as_released(user: User) -> User:
    known = tuple([each for each in user.permissions if each[0] in LEVELS])
    return user if known == user.permissions else attrs.evolve(user, permissions=known)


def _end_wait(caller: Caller, error: Error | None) -> None:
    if error is None:
        caller.synchronized()
    else:
        caller.failed(error)
