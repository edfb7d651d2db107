"""The positions that the cluster records for webhooks. Only runs without users have any, so nothing is denied."""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

import attrs

from fileserver.model import commands as c
from fileserver.model.errors import NOT_FOUND, Error, Invalid, Reason, WrongVersion
from fileserver.store.store import Store
from lab.simulation.checks.requests import Violation

WebhookCommand: TypeAlias = c.SetWebhook | c.NoteWebhook | c.RetireWebhook


class Position(NamedTuple):
    """What decides where a webhook continues."""

    version: int
    epoch: int
    reporter: int


@attrs.define
class WebhooksModel:
    """The records, by prefix and key."""

    positions: dict[tuple[bytes, bytes], Position] = attrs.Factory(dict)

    def run(self, command: WebhookCommand, last_version: int) -> int | Error:
        """Execute a command, and return its outcome."""
        if isinstance(command, c.RetireWebhook):
            return self._retire(command)
        if command.version > last_version:
            return Invalid(Reason.BAD_WEBHOOK)
        webhook = command.name, command.key
        old = self.positions.get(webhook)
        if isinstance(command, c.SetWebhook):
            if old is None and any(key == command.key for _, key in self.positions):
                return Invalid(Reason.BAD_WEBHOOK)
            if old is None or not command.only_if_missing:
                self.positions[webhook] = Position(command.version, command.epoch, reporter=0)
        elif old is None:
            return NOT_FOUND
        elif old.epoch != command.epoch:
            return WrongVersion(old.version)
        else:
            self.positions[webhook] = Position(command.version, old.epoch, command.reporter)
        return 0

    def _retire(self, command: c.RetireWebhook) -> int | Error:
        for prefix, key in self.positions:
            if prefix.startswith(command.name) and key.startswith(command.id):
                del self.positions[prefix, key]
                return 0
        return NOT_FOUND

    def check_store(self, server_id: int, store: Store) -> None:
        """Compare the records of a server that has applied everything. Raises Violation."""
        records = [each for each in store.progress_records if each.is_webhook]
        found = {(each.prefix, each.key): Position(each.version, each.epoch, each.reporter) for each in records}
        if found != self.positions:
            raise Violation(f"server {server_id} has the webhooks {found}, and it should be {self.positions}")
