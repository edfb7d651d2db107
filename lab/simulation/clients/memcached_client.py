"""A client of memcached's protocol, with classic and meta commands. It checks every reply."""

from __future__ import annotations

from collections.abc import Callable

from lab.simulation.checks.memcached import APPEND_OR_ADD, VERBS, Command, check_reply
from lab.simulation.checks.mounts import CELL_BYTES
from lab.simulation.clients.scripted_client import Script, ScriptedClient
from lab.simulation.cluster.server import AnyConnection, SimulatedServer

_WITH_VALUE = (b"VALUE", b"VA")


class MemcachedClient(ScriptedClient):
    """Sends memcached commands, and compares each reply with the model."""

    def _open(self, server: SimulatedServer, take: Callable[[bytes], None]) -> AnyConnection:
        return server.connect(take, memcached=True)

    def _script(self) -> Script[None]:
        environment = self._environment
        consistency = self._environment.consistency
        command = self._any_command()
        known_index = consistency.known_index
        cluster = environment.cluster
        consistency.announced.add((command.key, command.value))
        replies = yield command.encode() + b"mn\r\n", lambda replies: replies[-1].line == b"MN"
        lines = [line for it in replies[:-1] for line in (it.line, it.content)[: 1 + (it.word in _WITH_VALUE)]]
        if replies and cluster is environment.cluster and not b"".join(lines[:1]).startswith(b"SERVER_ERROR "):
            consistency.saw_index(check_reply(consistency.model, command, known_index, lines))
            environment.events["memcached"] += 1

    def _any_command(self) -> Command:
        rng = self._rng
        load = self._environment.load
        verb = rng.choice(VERBS + (APPEND_OR_ADD,) * 3 * load.corner_cases)
        key = rng.choice(load.names.keys)
        if load.contested and rng.random() < load.shared:
            key = rng.choice(load.contested)
        value = b"%d" % rng.randrange(10**6) + rng.choice((b"", b"", b"", b"x"))
        if key.startswith(load.names.mounted):
            value = value.ljust(CELL_BYTES, b"m")
        elif rng.random() < load.big:
            value += rng.randbytes(rng.randrange(70_000, 150_000)).hex().encode()
        elif load.medium and rng.random() < load.medium:
            value += rng.randbytes(2500).hex().encode()
        version = self._environment.consistency.model.past[key][-1].version
        return Command(
            verb,
            is_meta=rng.random() < 0.5,
            key=key,
            value=value,
            flags=rng.choice((0, rng.randrange(1 << 32))),
            exptime=rng.randint(1, 8) if rng.random() < load.expires else 0,
            number=rng.choice((version, version, 1) if verb == "cas" else (1, 1000, (1 << 64) - 1)),
        )
