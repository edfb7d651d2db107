"""Denies the changes of clients that may write nothing, without the log.

Theory of operation
    The store decides permissions when it applies a change. By then, every server has received and flushed the change,
    so anybody who can connect could keep the disks busy. A change whose author may write nothing according to this
    server's store therefore waits for a read barrier instead. If that is still true afterwards, the change is denied
    like a read, which is linearizable. Otherwise it is proposed as usual.

    The exception is a user who replaces their own token or key. A few such attempts a day go to the store.

    A repeated request still gets its earlier result, because the store is recent enough to have that.

    The store never sees a denied number of ``once``. It refuses a client that doesn't begin with 1, and forgets one
    after an hour of denials. So a connection remembers its denied clients, and an empty transaction introduces each of
    them before its next change that is proposed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import attrs

from fileserver.model import commands
from fileserver.model.access.users import ANONYMOUS, NO_RIGHTS, OWN_REPLACEMENTS_MAX, Rights
from fileserver.model.commands import Aborted, Command, KeyedId, Proposal, RequestId, Result, name_in
from fileserver.model.errors import DENIED, Error, OutcomeUnknown
from fileserver.model.files import Name
from fileserver.model.keeping.kept import DAY_US
from fileserver.server.service.access import AccessControl
from fileserver.server.service.backend import Backend
from fileserver.server.service.batches import ChangeBatch
from fileserver.server.service.caller import Caller, guarded
from fileserver.server.service.scheduler import QUERY_COST, Scheduler
from fileserver.store.commands.receipts import find_receipt
from fileserver.store.commands.shortcut import client_key
from fileserver.store.tables.users import TOO_MANY_REPLACEMENTS

DENIED_CLIENTS_MAX: Final = 1024
"""For each connection. A client of ``once`` is a position in a batch."""
OWN_ATTEMPTS_MAX: Final = 4 * OWN_REPLACEMENTS_MAX
"""For each user and day. The store counts only replacements that succeed, and requests may be sent again."""
_FOR_READERS: Final = frozenset(
    {
        *(commands.Check, commands.CheckPrefix, commands.CheckIdentity, commands.CheckTags),
        *(commands.CheckLease, commands.CheckUnlocked, commands.SetLease, commands.ResumeLease, commands.SetLocks),
        *(commands.NoteBackup, commands.NoteStandby, commands.KeepReceipt),
        *(commands.SetWebhook, commands.NoteWebhook, commands.RetireWebhook),
    }
)
"""The commands that change no file, and can succeed without a permission to write."""


def needs_writer(proposal: Proposal) -> bool:
    """Return whether only a client that may write something can succeed with a proposal."""
    return not _FOR_READERS.issuperset(map(type, proposal.commands))


def is_hopeless(rights: Rights, proposal: Proposal) -> bool:
    """Return whether a proposal is denied because its author may write nothing."""
    return not rights.write and (rights == NO_RIGHTS or needs_writer(proposal))


def _is_denied(rights: Rights, command: Command) -> bool:
    """Return whether to blame a command for the denial of a transaction whose author may write nothing."""
    return type(command) not in _FOR_READERS or not rights.readable(name_in(command))


@attrs.frozen
class _Introduction:
    """The recipient of the empty transactions that precede a client's changes."""

    caller: Caller
    proceed: Callable[[], None]

    @property
    def address(self) -> str:
        return self.caller.address

    def applied(self, _proposals: Sequence[Proposal], _results: Sequence[Result]) -> None:
        self.proceed()

    def failed(self, _error: Error) -> None:
        self.proceed()  # The changes get their own outcome.

    def crashed(self, error: Exception) -> None:
        self.caller.crashed(error)


@attrs.define
class Screening:
    """Answers for the store what it would deny anyway."""

    _backend: Backend
    _access: AccessControl
    _scheduler: Scheduler
    _new_batch: Callable[[], ChangeBatch]
    _day: int = 0
    _own_attempts: Counter[Name] = attrs.Factory(Counter)
    """By user, during `_day` of the cluster clock."""

    def admits(self, caller: Caller, proposals: Sequence[Proposal]) -> bool:
        """Return whether proposals that look hopeless may go to the store, since they replace the caller's secrets."""
        if not all(self._replaces_own_secret(caller, each) for each in proposals):
            return False
        day = self._backend.clock_us() // DAY_US
        if day != self._day:
            self._day = day
            self._own_attempts.clear()
        user = self._access.user_of(caller)
        self._own_attempts[user] += len(proposals)
        return self._own_attempts[user] <= OWN_ATTEMPTS_MAX

    def _replaces_own_secret(self, caller: Caller, proposal: Proposal) -> bool:
        command = None if proposal.is_transaction else proposal.commands[0]
        users = self._backend.store.users
        return isinstance(command, commands.ReplaceSecret) and users.has_current_token(caller.author, command.name)

    def deny(self, caller: Caller, proposals: Sequence[Proposal]) -> None:
        """Complete a group of proposals that a read barrier has shown to be hopeless."""
        for proposal in proposals:
            proposal.author = caller.author
        caller.account.cost += len(proposals) * QUERY_COST
        caller.tally.changes += len(proposals)
        caller.tally.proposals = proposals
        rights = self._access.rights(caller)
        are_own = all(self._replaces_own_secret(caller, each) for each in proposals)
        results = []
        for proposal in proposals:
            earlier = self._earlier_result(caller, proposal)
            refusal = TOO_MANY_REPLACEMENTS if are_own else _denial(rights, proposal)
            results.append(refusal if earlier is None else earlier)
        if self._access.is_audited:
            self._access.audit(caller, proposals, results)
        caller.applied(proposals, results)

    def _earlier_result(self, caller: Caller, proposal: Proposal) -> Result | None:
        """Return the result of a request that is repeated. Otherwise have the connection remember its client."""
        once = proposal.once
        if once is None:
            return None
        store = self._backend.store
        author = caller.author or ANONYMOUS
        key = client_key(author.name, author.credential, once.client)
        if type(once) is KeyedId:
            return find_receipt(store, author, key)
        known = store.clients.known_result(key, once.number, store.clock_us)
        denied = caller.denied_clients
        is_new_change = known is None or (isinstance(known, OutcomeUnknown) and key in denied)
        if not is_new_change:
            return known
        denied.pop(key, None)  # Reinserting it keeps the least recently denied client first.
        denied[key] = None
        if len(denied) > DENIED_CLIENTS_MAX:
            del denied[next(iter(denied))]
        return None

    def introduce(self, caller: Caller, proposals: Sequence[Proposal], proceed: Callable[[], None]) -> bool:
        """Return whether any proposal's client was denied last time. If so, introduce it, and then proceed."""
        author = caller.author or ANONYMOUS
        introductions = []
        for once in [each.once for each in proposals if type(each.once) is RequestId]:
            key = client_key(author.name, author.credential, once.client)
            if key in caller.denied_clients and once.number > 1:
                introductions.append(Proposal((), RequestId(once.client, 1), is_transaction=True, author=caller.author))
            caller.denied_clients.pop(key, None)
        if not introductions:
            return False
        proceed_in_turn = partial(self._scheduler.schedule, caller.account, partial(guarded, caller, proceed))
        batch = self._new_batch()
        batch.add(_Introduction(caller, proceed_in_turn), introductions, len(introductions), 0)
        self._backend.submit(batch)
        return True


def _denial(rights: Rights, proposal: Proposal) -> Result:
    if proposal.is_transaction:
        for position, command in enumerate(proposal.commands):
            if _is_denied(rights, command):
                return Aborted(DENIED, position)
    return DENIED
