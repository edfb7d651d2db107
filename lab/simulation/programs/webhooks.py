"""A program that sets, advances and removes the records of a few webhooks, while other copies do the same."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from fileserver.client.errors import ClientError, NoSuchFileError, ProtocolError
from fileserver.client.session import expect
from fileserver.model.answers import FoundWebhook
from fileserver.model.commands import NoteWebhook, RetireWebhook, SetWebhook
from fileserver.model.copies.progress import ID_DIGITS, KEY_DIGITS
from fileserver.model.queries import FindWebhook
from lab.simulation.checks.webhooks import WebhookCommand
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.programs.program import Program

PREFIXES: Final = (b"hook/", b"hook/part/")
KEYS: Final = (b"a" * KEY_DIGITS, b"b" * KEY_DIGITS)


class WebhookProgram(Program):
    """Reads a record and then changes it, as ``notify`` does. The model checks each outcome."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        name = f"webhook-{number}"
        super().__init__(environment, servers, name, name.encode())
        self._reporter: Final = number + 1
        environment.consistency.updaters.add(name.encode())

    async def _round(self) -> None:
        prefix = self._rng.choice(PREFIXES)
        key = self._rng.choice(KEYS)
        try:
            command = self._any_command(prefix, key, await self._epoch_of(prefix, key))
            await self._session.call_idempotent([command])
        except ProtocolError:
            raise
        except ClientError as error:
            self._tell("webhook refused", type(error).__name__)
        else:
            self._tell("webhook changed", str(command))

    async def _epoch_of(self, prefix: bytes, key: bytes) -> int:
        try:
            return expect(FoundWebhook, await self._session.call(FindWebhook(key, prefix))).record.epoch
        except NoSuchFileError:
            return 0

    def _any_command(self, prefix: bytes, key: bytes, epoch: int) -> WebhookCommand:
        rng = self._rng
        version = rng.randrange(self._environment.consistency.model.version + 3)
        note = NoteWebhook(prefix, key, epoch, self._reporter, version, lag_us=rng.randrange(10**7))
        move = SetWebhook(prefix, key, rng.randrange(1, 10**9), version, only_if_missing=rng.random() < 0.5)
        commands: list[WebhookCommand] = [note, note, note, move, move, RetireWebhook(prefix, key[:ID_DIGITS])]
        return rng.choice(commands)
