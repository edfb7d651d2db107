"""A webhook's position in the cluster (:mod:`fileserver.model.copies.progress`). Requests raise ClientError."""

from __future__ import annotations

import json
import math
import os
import secrets
import time
from contextlib import suppress
from hashlib import pbkdf2_hmac
from typing import Final

import attrs

from fileserver.client import BadRequestError, Client, ClientError, DeniedError, NoSuchFileError, VersionError
from fileserver.client.session import expect, run
from fileserver.model.answers import FoundWebhook
from fileserver.model.commands import NoteWebhook, RetireWebhook, SetWebhook
from fileserver.model.copies.progress import KEY_DIGITS, ProgressRecord, webhook_id
from fileserver.model.files import Name
from fileserver.model.queries import FindWebhook
from fileserver.webhooks.backlog import DeliveryStatus, Filter
from fileserver.webhooks.endpoint import Url
from fileserver.webhooks.source import require_cluster

HEARTBEAT_SECONDS = 5.0
"""How often to report while nothing is being delivered."""
_TAKEOVER_HEARTBEATS: Final = 1.5
_REACTION_SECONDS: Final = 3.0
"""A running webhook reads its record every second."""
_POLL_SECONDS: Final = 0.1
_REFUSED_SECONDS: Final = 60.0
"""Each denial adds a line to the audit log."""
_HASH_ROUNDS: Final = 50_000
"""A URL may contain a password, and the status shows a part of the hash to everybody."""


class PositionMoved(Exception):
    """Somebody has set the position while the command was running."""


class RivalCopy(Exception):
    """Another process is delivering the same webhook."""


def key_of(prefix: Name, url: Url, wanted: Filter) -> bytes:
    """Return what identifies a webhook. Any change to this function would make all webhooks lose their positions."""
    suffixes = sorted({each.hex() for each in wanted.suffixes})
    parts = [url.is_https, url.host, url.port, url.target, url.authorization, suffixes, wanted.kind]
    return pbkdf2_hmac("sha256", json.dumps(parts).encode(), prefix, _HASH_ROUNDS).hex()[:KEY_DIGITS].encode()


def _random_number() -> int:
    return 1 + secrets.randbits(48)


def remove_record(client: Client, prefix: Name, name: str) -> bool:
    """Remove the record of the webhook with an id, and return whether there was one."""
    try:
        run(client.session.call_idempotent([RetireWebhook(prefix, os.fsencode(name))]))
    except NoSuchFileError:
        return False
    return True


@attrs.frozen
class WebhookRecord:
    """The requests about one webhook's record, which needn't exist."""

    client: Client
    prefix: Name
    key: bytes

    @property
    def id(self) -> str:
        """The webhook's name in the status."""
        return webhook_id(self.key)

    def read(self) -> ProgressRecord | None:
        """Return the record, if there is one."""
        try:
            return expect(FoundWebhook, run(self.client.session.call(FindWebhook(self.key, self.prefix)))).record
        except NoSuchFileError:
            return None

    def set(self, version: int, *, only_if_missing: bool = False) -> int:
        """Create or move the record. Return the epoch that it then has, unless it was left as it was."""
        epoch = _random_number()
        run(self.client.session.call_idempotent([SetWebhook(self.prefix, self.key, epoch, version, only_if_missing)]))
        return epoch

    def is_overruled(self, reporter: int) -> bool:
        """After `set`, return whether the process that reported before carries on, as it does with a state file.

        A process without a state file starts over at the new position, and reports under a new number.
        """
        deadline = time.monotonic() + _REACTION_SECONDS
        while reporter and time.monotonic() < deadline:
            found = self.read()
            if found and found.reporter:
                return found.reporter == reporter
            time.sleep(_POLL_SECONDS)
        return False

    def note(self, epoch: int, reporter: int, progress: DeliveryStatus) -> None:
        """Report the progress, unless the record has been moved or removed."""
        note = NoteWebhook(self.prefix, self.key, epoch, reporter, progress.position, progress.lag_us)
        with suppress(NoSuchFileError, VersionError):
            run(self.client.session.call_idempotent([note]))


class Recorder:
    """Keeps a running webhook's record up to date.

    With a state file, the record is only a copy of that. Without one, the record decides: the webhook follows when
    somebody sets the position, and gives way to another process that is reporting.
    """

    def __init__(self, record: WebhookRecord, cluster_id: str | None, epoch: int | None) -> None:
        """``epoch`` is that of the record that the position came from; None if there is a state file."""
        self.problem = ""
        self._record: Final = record
        self._cluster_id: Final = cluster_id
        self._has_file: Final = epoch is None
        self._epoch = epoch
        self._reporter: Final = _random_number()
        self._reported_at = -math.inf
        self._reported_count = 0
        self._refused_at = -math.inf
        self._has_seen_record = False
        self._foreign_reports: list[ProgressRecord] = []
        self._foreign_report_at = -math.inf

    def step(self, progress: DeliveryStatus) -> None:
        """Report the progress if that is due. Raises PositionMoved, RivalCopy and WrongCluster."""
        if not progress.has_watched:  # Until then, the position may belong to another cluster.
            return
        try:
            self._update(progress)
        except ClientError as error:
            self.problem = f"the cluster doesn't record the position, so a restart may repeat events: {error}"
            if isinstance(error, BadRequestError):
                self._refused_at = time.monotonic()

    def finish(self, progress: DeliveryStatus) -> None:
        """Report the final position, and let the next process take over at once."""
        if self._epoch is not None and progress.has_watched:
            with suppress(ClientError):
                self._record.note(self._epoch, 0, progress)

    def _update(self, progress: DeliveryStatus) -> None:
        record = self._record
        found = record.read()
        require_cluster(record.client, self._cluster_id)
        if found is None and self._has_seen_record:  # Removing the record ends the reason for a denial.
            self._refused_at = -math.inf
        self._has_seen_record = found is not None
        may_write = time.monotonic() >= self._refused_at + _REFUSED_SECONDS
        if found is None:
            if may_write:
                self._epoch = record.set(progress.position, only_if_missing=True)
            return
        if not self._has_file:
            if found.epoch != self._epoch:
                raise PositionMoved
            if self._may_have_rival(found):
                return
        self._epoch = found.epoch
        is_news = progress.delivered != self._reported_count or found.reporter != self._reporter
        if may_write and (is_news or time.monotonic() >= self._reported_at + HEARTBEAT_SECONDS):
            self._report(found, progress)

    def _report(self, found: ProgressRecord, progress: DeliveryStatus) -> None:
        try:
            self._record.note(found.epoch, self._reporter, progress)
        except DeniedError as error:
            raise DeniedError(not_yours(found)) from error
        self._reported_at = time.monotonic()
        self._reported_count = progress.delivered
        self.problem = ""

    def _may_have_rival(self, found: ProgressRecord) -> bool:
        """Return whether another process has reported recently. Raises RivalCopy if it keeps doing so.

        The record names a killed process too, and that one's last report may still be on its way. So only a second
        change proves that a process is alive. Events are delivered meanwhile, so that a takeover delays none.
        """
        if found.reporter in (0, self._reporter):
            self._foreign_reports.clear()
            return False
        if found not in self._foreign_reports:
            self._foreign_reports.append(found)
            self._foreign_report_at = time.monotonic()
        if len(self._foreign_reports) > 2:
            raise RivalCopy
        return time.monotonic() < self._foreign_report_at + _TAKEOVER_HEARTBEATS * HEARTBEAT_SECONDS


def not_yours(found: ProgressRecord | None) -> str:
    """Explain why a user who can read the prefix may not change a record."""
    if found is None:
        return "an anonymous reader can't record a position: sign in as a user who can read the prefix"
    owner = f"the user {found.user.decode(errors='replace')}" if found.user else "the prefix's admins"
    return (
        f"the record of the webhook {webhook_id(found.key)} belongs to {owner}. To take it over, keep the command "
        "running while an admin of the prefix repeats it with --off"
    )
