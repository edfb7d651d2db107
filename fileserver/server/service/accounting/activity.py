"""Who has done how much at this server during the last seconds: the answer to ``top``, and the counts for each user.

Requests have to stay cheap. So each connection has a `Tally`, which is collected into one table for each second, and
folders are estimated from a sample of the batches. The tables are limited in size, and old ones are dropped.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import sha256
from heapq import nlargest
from itertools import chain, islice
from operator import attrgetter
from random import Random
from typing import Any, Final, NamedTuple, TypeVar

from fileserver.host.monitoring.top import RATES
from fileserver.host.monitoring.traffic import OTHERS, PROBER, Traffic, Who, load_of
from fileserver.model.commands import Proposal
from fileserver.model.files import MICROSECONDS, Name
from fileserver.model.locks.file_locks import Mode
from fileserver.server.service.access import AccessControl
from fileserver.server.service.accounting.tally import MOUNT, RELAYED
from fileserver.server.service.caller import Caller
from fileserver.store.queries.lock_files import has_waiters, held_locks, holder_of
from fileserver.store.store import Store
from fileserver.store.tables.lock_table import Held

WINDOW_US: Final = 10 * MICROSECONDS
CLIENTS_MAX: Final = 500
FOLDERS_MAX: Final = 50
LOCKS_MAX: Final = 200
"""The limits of the answer's three lists."""
_PROTOCOLS: Final = ("line", MOUNT, "memcached", "http", "s3")
_FOLDER_LEVELS: Final = 2
_FOLDER_BYTES_MAX: Final = 200
_SAMPLES_MAX: Final = 4
"""Of one pass. After this many in a second, each further sample makes the gaps between sampled passes longer."""
_SKIPPED_MAX: Final = 200
_queries_of: Final = attrgetter("tally.queries")

_KeyT = TypeVar("_KeyT", Who, Name)


class _Second(NamedTuple):
    began_us: int
    clients: Traffic[Who]
    folders: Traffic[Name]


def subject_of(request: object) -> Name | None:
    """Return the name or prefix that a request of any protocol is about. It has no other field that is safe to show."""
    parts = getattr(request, "commands", None) or (request,)
    for part in parts:
        for field in ("name", "prefix", "names"):
            if (found := getattr(part, field, None)) is not None:
                name: Name = found if isinstance(found, bytes) else next(iter(found), b"")
                return name
    return None


class Activity:
    """Collects the tallies of one server's connections, and reports the busiest clients, folders and locks."""

    def __init__(self, store: Store, access: AccessControl, now_us: Callable[[], int]) -> None:
        self._store: Final = store
        self._access: Final = access
        self._now_us: Final = now_us
        self._callers: Final[dict[Caller, None]] = {}
        self._seconds: Final = deque([self._new_second()])
        self._holders: dict[bytes, Who] = {}  # By lease.
        self._random: Final = Random(0)
        self.requests: Final = Counter(dict.fromkeys(_PROTOCOLS, 0))
        self.errors: Final = Counter(dict.fromkeys(_PROTOCOLS, 0))
        """Totals by protocol. They begin at 0, or Prometheus would miss their first increase."""
        self.count_bytes: Callable[[], None] = lambda: None
        """Set by the owner of the sockets. It adds their traffic to the tallies."""
        self.until_sample = 1
        """The service counts this down for each pass with requests, and calls `sample` at 0."""
        self._weight = 1
        self._sampled = 0  # In this second.

    # Counting

    def add(self, caller: Caller) -> None:
        """Begin to count a connection."""
        self._callers[caller] = None

    def remove(self, caller: Caller) -> None:
        """Forget a connection, but not what it has done."""
        self.collect(caller)
        self._callers.pop(caller, None)

    def collect(self, caller: Caller) -> None:
        """Credit a connection's tally to the user that it has now."""
        tally = caller.tally
        work = tally.reads + tally.changes
        author = caller.author
        if author is not None and author.credential and (work or tally.others or tally.size_bytes):
            self._access.uses.add(author)  # A connection can stay signed in for months.
        if work and (user := self._access.user_of(caller)):
            self._access.counts.reads[user] += tally.reads
            self._access.counts.changes[user] += tally.changes
        is_active = work or tally.others or tally.size_bytes or tally.refusals
        only_observes = tally.is_observer and not work
        if is_active and not only_observes and tally.protocol != RELAYED:
            who = self.who(caller)
            self._seconds[-1].clients.add(who, work + tally.others, tally.size_bytes, tally.refusals)
            self._add_to_totals(tally.protocol, work + tally.others, tally.refusals)
            if tally.lease in self._store.locks.leases:
                self._holders[tally.lease] = who
        tally.reads = tally.changes = tally.others = tally.refusals = tally.size_bytes = 0

    def before_sign_in(self, caller: Caller) -> None:
        """Keep a connection's earlier work from being credited to its next user."""
        if caller.tally.reads or caller.tally.changes:
            self.collect(caller)

    def collect_all(self) -> None:
        """Bring all counts up to date."""
        self.count_bytes()
        for caller in self._callers:
            tally = caller.tally
            if tally.size_bytes or tally.reads or tally.changes or tally.others or tally.refusals:
                self.collect(caller)

    def add_from_gateway(self, rows: Iterable[Sequence[Any]]) -> None:
        """Add what the gateway has counted: for each client, the fields of `Who` and the numbers of `Traffic`."""
        for fields, (requests, size_bytes, refusals) in rows:
            who = Who(*fields)
            self._seconds[-1].clients.add(who, requests, size_bytes, refusals)
            if who.name != PROBER:  # Probes would hide the errors of a quiet application.
                self._add_to_totals(who.protocol or "other", requests, refusals)

    def _add_to_totals(self, protocol: str, requests: int, errors: int) -> None:
        self.requests[protocol] += requests
        self.errors[protocol] += errors

    def sample(self, proposals: Iterable[Proposal], readers: Iterable[Caller]) -> None:
        """Credit the requests of a pass to their folders, on behalf of the passes that were skipped."""
        requests = [*proposals, *chain.from_iterable(map(_queries_of, readers))]
        step = 1 + len(requests) // _SAMPLES_MAX
        for request in requests[int(self._random.random() * step) :: step]:
            self._add_to_folder(request, self._weight * step)
        self._sampled += len(requests)
        # A fixed step could miss every request to one folder, if a client uses its folders in turn.
        skipped = min(max(self._sampled - _SAMPLES_MAX, 0), _SKIPPED_MAX)
        self.until_sample = self._weight = 1 + int(self._random.random() * (2 * skipped + 1))

    def add_upload(self, proposal: Proposal) -> None:
        """Credit a change with large content to its folder. It is part of no pass."""
        self._add_to_folder(proposal, 1)

    def _add_to_folder(self, request: object, count: int) -> None:
        if (name := subject_of(request)) is not None:
            *above, _ = name[:_FOLDER_BYTES_MAX].split(b"/", _FOLDER_LEVELS)
            self._seconds[-1].folders.add(b"/".join([*above, b""]), count)

    def tick(self) -> None:
        """Begin the next second."""
        self.collect_all()
        seconds = self._seconds
        seconds.append(self._new_second())
        while seconds[0].began_us < seconds[-1].began_us - WINDOW_US:
            seconds.popleft()
        self._sampled = 0
        self.until_sample = 1
        self._weight = 1
        self._holders = {lease: who for lease, who in self._holders.items() if lease in self._store.locks.leases}

    def _new_second(self) -> _Second:
        return _Second(self._now_us(), Traffic(OTHERS), Traffic(b"(others)"))

    def who(self, caller: Caller) -> Who:
        """Return the client that a connection belongs to."""
        user = self._access.user_of(caller)
        author = caller.author
        protocol = caller.tally.protocol
        name = b""
        if not user and author is not None and protocol != RELAYED:
            name = author.name
        return Who(_text(user), _text(name), caller.address, protocol)

    # The answer

    def report(self, clock_us: int) -> dict[str, object]:
        """Return the answer to ``top``, ready for JSON. ``clock_us`` is the cluster clock."""
        self.collect_all()
        rates = self._rates([(each.began_us, each.folders) for each in self._seconds])
        folders = nlargest(FOLDERS_MAX, rates, key=lambda name: rates[name][0])
        return {
            "clients": self._clients(clock_us),
            "folders": {_text(name): rates[name][0] for name in folders},
            "locks": [*self._locks(clock_us), *self._lock_files(clock_us)],
        }

    def _rates(self, tables: Iterable[tuple[int, Traffic[_KeyT]]]) -> dict[_KeyT, list[float]]:
        """Divide by the time since each key first appeared, so that a flood shows in full as soon as it begins."""
        now_us = self._now_us()
        rates: dict[_KeyT, list[float]] = {}
        spans: dict[_KeyT, float] = {}
        for began_us, table in tables:
            span_seconds = max((now_us - began_us) / MICROSECONDS, 1)
            for key, row in table.rows.items():
                seconds = spans.setdefault(key, span_seconds)
                sums = rates.setdefault(key, [0.0] * len(row))
                for at, number in enumerate(row):
                    sums[at] += number / seconds
        return rates

    def _clients(self, clock_us: int) -> list[dict[str, object]]:
        rates = self._rates([(each.began_us, each.clients) for each in self._seconds])
        connections: Counter[Who] = Counter()
        watches: Counter[Who] = Counter()
        for caller in self._callers:
            tally = caller.tally
            if tally.is_watching or not (tally.is_observer or tally.protocol == RELAYED):
                who = self.who(caller)
                connections[who] += 1
                if tally.is_watching:
                    watches[who] += 1
        leases: dict[Who, dict[str, int]] = {}
        table = self._store.locks
        for lease, who in self._holders.items():
            if lease in table.leases and table.leases[lease].deadline_us > clock_us:
                leases.setdefault(who, {})[_alias(lease)] = table.count_claims(lease)
        everybody = dict.fromkeys((*connections, *leases), (0.0,) * len(RATES)) | rates
        return [
            {
                **who._asdict(),
                **dict(zip(RATES, everybody[who], strict=True)),
                "connections": connections[who],
                "watches": watches[who],
                "mounts": watches[who] if who.protocol == MOUNT else 0,  # Each mount has one watch.
                "leases": leases.get(who, {}),
            }
            for who in nlargest(CLIENTS_MAX, everybody, key=lambda each: load_of(*everybody[each][:2]))
        ]

    def _locks(self, clock_us: int) -> Iterator[dict[str, object]]:
        """Yield the locks of all mounts, beginning with those that others want."""
        table = self._store.locks

        def claims(*, is_wanted: bool) -> Iterator[tuple[int, bytes, Held]]:
            for identity, by_lease in table.claims.items():
                for word, held in by_lease.items():
                    if held.is_wanted == is_wanted and table.leases[word].deadline_us > clock_us:
                        yield identity, word, held

        for identity, word, held in islice(chain(claims(is_wanted=True), claims(is_wanted=False)), LOCKS_MAX):
            lease = table.leases[word]
            modes = {span.mode for span in held.spans}
            yield {
                "path": _text(self._store.table.name_of(identity) or held.name),
                **self._holders.get(word, Who(_text(lease.user), "", "", MOUNT))._asdict(),
                "mode": next(each for each in (Mode.EXCLUSIVE, Mode.SHARED, Mode.CACHED) if each in modes).name.lower(),
                "is_wanted": held.is_wanted,
                "expires_in": round((lease.deadline_us - clock_us) / MICROSECONDS, 1),
                "lease": _alias(word),
            }

    def _lock_files(self, clock_us: int) -> Iterator[dict[str, object]]:
        """Yield the locks that are files. They belong to no connection, so only their content names the holder."""
        table = self._store.table
        for name, file in islice(held_locks(table, clock_us), LOCKS_MAX):
            yield {
                "path": _text(name),
                **Who(user="", name=_text(holder_of(file)), address="", protocol="line")._asdict(),
                "mode": "exclusive",
                "is_wanted": has_waiters(table, name),
                "expires_in": round((file.deadline_us - clock_us) / MICROSECONDS, 1),
                "lease": "",
            }


def _alias(lease: bytes) -> str:
    """Return a text that identifies a lease, but can't be used to end it."""
    return sha256(lease).hexdigest()[:12]


def _text(name: bytes) -> str:
    return name.decode("utf-8", "backslashreplace")
