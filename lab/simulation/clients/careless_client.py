"""A client that makes mistakes, which must harm nobody: wrong tokens, long names, requests that it may not send."""

from __future__ import annotations

from lab.simulation.checks.requests import Violation
from lab.simulation.clients.scripted_client import Script, ScriptedClient
from lab.simulation.cluster.server import AS_OPERATOR, SimulatedServer

_FILE = b"cache-careless"
_CONTENT = b"x"
_WRITE = b"write %b 1\r\n%b\r\n" % (_FILE, _CONTENT)
_LONG_NAME = b"x" * 256
_BARRIER_US = 500_000
"""A server that takes longer to reply has waited for the majority."""


class CarelessClient(ScriptedClient):
    """Prefers servers that are behind, whose decisions may rest on old state."""

    def _choose(self, up: list[SimulatedServer]) -> SimulatedServer:
        self._chosen = min(self._rng.sample(up, len(up)), key=lambda server: server.node.replica.applied_index)
        self._knew_users = bool(self._chosen.store.users.by_name)
        self._knew_leader = self._chosen.node.raft.leader_id is not None
        return self._chosen

    def _script(self) -> Script[None]:
        self._disconnect()
        self._environment.consistency.announced.add((_FILE, _CONTENT))
        yield from self._rng.choice((self._fail_to_sign_in, self._spoil_transaction, self._stop, self._set_quota))()

    def _fail_to_sign_in(self) -> Script[None]:
        """Check that a connection stays as it was."""
        cluster = self._environment.cluster
        author = self._rng.choice((b"", b"operator"))
        wrong = b"auth %b wrong\r\n" % self._rng.choice((b"root", b"operator", b"nobody", _LONG_NAME))
        reply = yield from self._ask(AS_OPERATOR * bool(author) + wrong + _WRITE, 2 + bool(author))
        if reply is not None and cluster is self._environment.cluster:
            changes = self._environment.consistency.model.changes
            if reply.word != b"OK" or changes[int(reply.fields[0])].client != author:
                raise Violation(f"after {wrong!r:.40}, a write isn't one of {author!r}: {reply.line!r}")

    def _spoil_transaction(self) -> Script[None]:
        refused = self._rng.choice((b"once careless 1 " + _WRITE, b"purge * 0 nothing\r\n", b"remove-user nobody\r\n"))
        reply = yield from self._ask(b"begin\r\n%b%bcommit\r\n" % (_WRITE, refused), 4)
        if reply is not None and reply.word != b"ERR_CMD_ERR":
            raise Violation(f"a transaction with {refused!r} is committed: {reply.line!r}")

    def _stop(self) -> Script[None]:
        """Check that a server obeys only if it has lost the majority while running, before there were users."""
        cluster = self._environment.cluster
        loop = self._environment.loop
        if self._environment.consistency.model.users.credentials:
            asked_us = loop.now_us
            reply = yield from self._ask(b"stop\r\n")
            if reply is not None and reply.word == b"OK" and cluster is self._environment.cluster:
                has_leader = self._knew_leader and self._chosen.node.raft.leader_id is not None
                is_cut_off = not has_leader or loop.now_us - asked_us > _BARRIER_US
                if self._knew_users or not (is_cut_off and self._chosen.has_known_leader):
                    raise Violation("a client that hasn't signed in can stop a server")

    def _set_quota(self) -> Script[None]:
        reply = yield from self._ask(b"%bset-quota 1 1 %b\r\n" % (AS_OPERATOR, _LONG_NAME), 2)
        if reply is not None and reply.word != b"ERR_CMD_ERR":
            raise Violation(f"a prefix that is too long isn't refused: {reply.line!r}")
