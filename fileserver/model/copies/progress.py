"""How far the programs that follow a cluster have come. Each ``copy --follow`` and ``notify`` reports its own progress.

A webhook also resumes at its record. It finds that by a *key*: a hash of its prefix, URL and filters. The status shows
only the key's beginning, the webhook's *id*, so nobody can pose as a webhook without knowing its URL.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Annotated, Final, NamedTuple

from fileserver.model.files import MICROSECONDS, Name
from fileserver.model.health.status import StandbyStatus, WebhookStatus
from fileserver.model.names import text_of
from fileserver.model.schema import Since, StoredAs
from fileserver.model.versions import STANDBYS_SINCE, WEBHOOKS_SINCE

RECORDS_MAX: Final = 100
"""Every status lists them all. Standbys and webhooks are counted separately."""
RECORDS_PER_USER_MAX: Final = 20
"""This doesn't apply to admins of all files."""
KEY_DIGITS: Final = 32
ID_DIGITS: Final = 12


class ProgressRecord(NamedTuple):
    """The last report about one prefix, by a standby or a webhook. Backups omit it: nothing follows a restore."""

    prefix: Annotated[Name, Since(STANDBYS_SINCE)]
    address: Annotated[bytes, Since(STANDBYS_SINCE)]
    """The standby's address; empty for a webhook."""
    key: Annotated[bytes, Since(STANDBYS_SINCE), StoredAs("cluster_id")]
    """The standby's cluster id, or the webhook's key."""
    is_filled: Annotated[bool, Since(STANDBYS_SINCE)] = False
    """Whether a standby's first copy is complete. Until then, the times say when it began."""
    version: Annotated[int, Since(STANDBYS_SINCE)] = 0
    clock_us: Annotated[int, Since(STANDBYS_SINCE)] = 0
    date_us: Annotated[int, Since(STANDBYS_SINCE)] = 0
    """All changes up to this instant have arrived. It is recorded on the cluster clock and as a date."""
    user: Annotated[bytes, Since(STANDBYS_SINCE)] = b""
    """The user who reported it; empty if unauthenticated, or if an admin has set a webhook that has yet to run."""
    epoch: Annotated[int, Since(WEBHOOKS_SINCE)] = 0
    """A random number that changes whenever a webhook's position is set, and so fences off earlier reports."""
    reporter: Annotated[int, Since(WEBHOOKS_SINCE)] = 0
    """A random number for the process that has made a webhook's last report; 0 if that has stopped cleanly."""

    @property
    def is_webhook(self) -> bool:
        """Whether this is a webhook's record, rather than a standby's."""
        return not self.address

    def age_seconds(self, clock_us: int, date_us: int) -> float:
        """Return the lag. The clock misses outages and the date can stall, so use the larger age."""
        return max(clock_us - self.clock_us, date_us - self.date_us, 0) / MICROSECONDS


def standby_statuses(records: Iterable[ProgressRecord], clock_us: int, date_us: int) -> list[StandbyStatus]:
    """Return the standbys for the status."""
    return [_standby_status(it, it.age_seconds(clock_us, date_us)) for it in records if not it.is_webhook]


def _standby_status(record: ProgressRecord, age_seconds: float) -> StandbyStatus:
    status = StandbyStatus(
        address=record.address.decode(),
        cluster_id=record.key.decode(),
        prefix=text_of(record.prefix),
        user=record.user.decode(errors="replace"),
    )
    if record.is_filled:
        return StandbyStatus(**status.json, version=record.version, behind_seconds=age_seconds)
    return StandbyStatus(**status.json, version=None, behind_seconds=None, filling_seconds=age_seconds)


def webhook_statuses(records: Iterable[ProgressRecord], clock_us: int, date_us: int) -> list[WebhookStatus]:
    """Return the webhooks for the status."""
    return [
        WebhookStatus(
            id=webhook_id(record.key),
            prefix=text_of(record.prefix),
            user=record.user.decode(errors="replace"),
            version=record.version,
            behind_seconds=record.age_seconds(clock_us, date_us),
        )
        for record in records
        if record.is_webhook
    ]


def webhook_id(key: bytes) -> str:
    """Return the public name of a webhook."""
    return key[:ID_DIGITS].decode()


def find_webhook(records: Iterable[ProgressRecord], prefix: Name, key: bytes) -> ProgressRecord | None:
    """Return the record of a webhook."""
    return next((it for it in records if it.is_webhook and (it.prefix, it.key) == (prefix, key)), None)


def is_webhook_key(word: bytes) -> bool:
    """Return whether a word can be a webhook's key."""
    return re.fullmatch(rb"[0-9a-f]{%d}" % KEY_DIGITS, word) is not None


def is_label(word: bytes) -> bool:
    """Return whether a word can be a standby's id."""
    return re.fullmatch(rb"[\w.:%\[\]-]{1,300}", word) is not None


def is_address(word: bytes) -> bool:
    """Return whether a word is a host and a port.

    Advice passes it to ``members remove``, which mustn't take it for an option or the id of a server.
    """
    return is_label(word) and re.fullmatch(rb"[^-].*:\d+", word) is not None
