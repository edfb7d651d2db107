"""Fuzz a whole server through its ports. A round starts a new server, sends it every case, and restarts it.

The server must keep running and answering, log no error, send no status 500, keep its memory bounded, and have the same
state after a restart. Nothing depends on timing: time limits only say how long to wait before going on.
"""

from __future__ import annotations

import json
import re
from collections import Counter, deque
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Final

import trio

from tests.stage5_evidence.fuzzing.findings import Finding, FindingKind
from tests.stage5_evidence.fuzzing.server import http_grammar, line_grammar, memcached_grammar, s3_grammar
from tests.stage5_evidence.fuzzing.server.conversations import GATEWAY_PORTS, Case, Conversation, cases
from tests.stage5_evidence.fuzzing.server.subject import SERVER, Subject

TARGET: Final = "server"
STALL_NS_MAX: Final = 100_000_000
MEMORY_GROWTH_BYTES_MAX: Final = 64 << 20
"""Less than a flood, and several times what the files and their history take."""
_CHECK_EVERY: Final = 25
_RESET_EVERY: Final = 100
_AHEAD_SECONDS: Final = 0.005
"""A conversation that takes longer, as a failed sign-in does, continues next to the following ones."""
_SILENCE_SECONDS: Final = 2.5
"""Then a client hangs up. The reply to a failed sign-in takes up to two seconds."""
_RECEIVED_BYTES_MAX: Final = 4 << 20
"""Then a client stops reading."""
_REFUSED_REPETITION: Final = b"its repetition was refused"
"""If a busy machine delays a reply, the gateway repeats the change. S3's only status for an unknown outcome is 500."""
_PINGS: Final = {"client": b"client ping\r\n", "http": b"OPTIONS /files HTTP/1.1\r\nHost: localhost\r\n\r\n"}
"""Requests that each process answers by itself, with a reply of a few bytes."""
_find_replies: Final = re.compile(rb"^(?:HTTP/1\.1 \d{3}|[A-Z_]{2,20}\b)", re.MULTILINE).findall
_find_codes: Final = re.compile(rb"<Code>(\w+)</Code>").findall


class Round:
    """The fuzzing of one server."""

    def __init__(self, subject: Subject, *, measures_stalls: bool = False) -> None:
        self.findings: Final[dict[str, Finding]] = {}
        """The first finding for each place."""
        self.replies: Final[Counter[str]] = Counter()
        """How often each reply was seen, by its first word, its status, or its S3 error code."""
        self.conversations_count = 0
        self.longest_stall_ns = 0
        self._subject: Final = subject
        self._measures_stalls: Final = measures_stalls
        self._recent: Final[deque[Conversation]] = deque(maxlen=2 * _CHECK_EVERY)
        self._first_memory_bytes: dict[int, int] = {}

    async def run(self, seed: str, count_max: int | None = None) -> None:
        """Send the cases of this seed, or a limited number of them."""
        random, subject = Random(seed), self._subject
        grammars = (
            line_grammar.grammar(subject.entry),
            memcached_grammar.GRAMMAR,
            http_grammar.GRAMMAR,
            s3_grammar.GRAMMAR,
        )
        chosen = cases(grammars, random)[:count_max]
        # Only a new cluster accepts an import, and it accepts nothing else until that has ended.
        importing = [case for case in chosen if case.begins_with("import", "import-file")]
        ending = [case for case in chosen if case.begins_with("import-end")]
        others = [case for case in chosen if not case.begins_with("import", "import-file", "import-end")]
        async with self._running():
            await subject.reset(is_importing=True)
            await subject.operate(b"import backup %d\r\n" % random.choice((100, 2**32, 2**61)))
            await self._send_all(importing, random, is_importing=True)
            await subject.restart(from_snapshot=True)  # The state can't be read before the import has ended.
            await self._send_all(ending, random, is_importing=True)
            await subject.operate(b"import-end backup 0\r\n\r\n")
            await self._restart()
            await self._send_all(others, random)
            await self._restart()

    async def replay(self, conversations: Sequence[Conversation]) -> None:
        """Send the conversations of a finding."""
        async with self._running():
            await self._subject.reset()
            async with trio.open_nursery() as nursery:
                for conversation in conversations:
                    await self._send(conversation, nursery)
            await self._restart()

    @asynccontextmanager
    async def _running(self) -> AsyncIterator[None]:
        """Run the server. If it stops working, note that as a finding and leave the block."""
        cluster = self._subject.cluster
        try:
            await cluster.start()
            await self._check()
            yield
        except* (AssertionError, OSError) as group:
            error: BaseException = group
            while isinstance(error, BaseExceptionGroup):
                error = error.exceptions[0]
            self._note(FindingKind.EXCEPTION, str(error).partition(":")[0], str(error))
            cluster.ask_to_stop(SERVER)  # If it is crashing, it has yet to log why.
            await cluster.exit_status(SERVER)
        finally:
            cluster.close()
        self._check_log()

    async def _send_all(self, chosen: Sequence[Case], random: Random, *, is_importing: bool = False) -> None:
        async with trio.open_nursery() as nursery:
            for number, case in enumerate(chosen):
                if number % _RESET_EVERY == 0:
                    await self._subject.reset(is_importing=is_importing)
                if number % _CHECK_EVERY == 0:
                    await self._check()
                await self._send(case.conversation(random, self._subject.version), nursery)

    async def _restart(self) -> None:
        await self._check()
        await self._subject.check_restarts()
        await self._check()

    async def _send(self, conversation: Conversation, nursery: trio.Nursery) -> None:
        self._recent.append(conversation)
        self.conversations_count += 1
        if not self._measures_stalls:
            with trio.move_on_after(_AHEAD_SECONDS):
                await self._begin(conversation, nursery).wait()
            return
        stall_ns = await self._stall_ns(conversation, nursery)
        # If this process has to wait for a core, several turns of the server's loop look like one. That doesn't recur.
        for _ in range(3):
            if stall_ns > STALL_NS_MAX:
                stall_ns = min(stall_ns, await self._stall_ns(conversation, nursery))
        self.longest_stall_ns = max(self.longest_stall_ns, stall_ns)
        if stall_ns > STALL_NS_MAX:
            beginning = conversation.data[:100]
            text = f"held up the loop for {stall_ns / 1e6:.0f} ms of CPU time"
            self._note(FindingKind.SLOW, f"{conversation.port} port, {beginning!r}", text, [conversation])

    async def _stall_ns(self, conversation: Conversation, nursery: trio.Nursery) -> int:
        """Begin a conversation. Return the most CPU time that a process's loop takes between two pings meanwhile."""
        stalls_ns = [0]

        async def ping(port: str, pid: int, stream: trio.SocketStream) -> None:
            async with stream:
                used_ns, idle_count = _cpu_ns(pid), 0
                while idle_count < (2 if ended.is_set() else 10):
                    await stream.send_all(_PINGS[port])
                    assert await stream.receive_some(), f"the {port} port has disconnected another client"
                    before_ns, used_ns = used_ns, _cpu_ns(pid)
                    stalls_ns.append(used_ns - before_ns)
                    idle_count = idle_count + 1 if stalls_ns[-1] < 1_000_000 else 0
                    if not ended.is_set():
                        await trio.sleep(0.001)

        pinged = ("client", "http") if conversation.port in GATEWAY_PORTS else ("client",)
        pids = {port: pid for port, pid in self._subject.pids().items() if port in pinged}
        streams = {port: await self._subject.connect(port) for port in pids}
        ended = self._begin(conversation, nursery)
        async with trio.open_nursery() as pings:
            for port, pid in pids.items():
                pings.start_soon(ping, port, pid, streams[port])
        return max(stalls_ns)

    def _begin(self, conversation: Conversation, nursery: trio.Nursery) -> trio.Event:
        ended = trio.Event()
        nursery.start_soon(self._converse, conversation, ended)
        return ended

    async def _converse(self, conversation: Conversation, ended: trio.Event) -> None:
        """Send and receive until the server closes the connection or falls silent."""
        received = bytearray()
        if b"<upload>" in conversation.data:
            await self._subject.renew_upload()

        async def send() -> None:
            block = conversation.repeated * (65536 // max(1, len(conversation.repeated)) + 1)
            try:
                await stream.send_all(self._subject.finished(conversation.port, conversation.data))
                for _ in range(conversation.repeated_bytes // max(1, len(block))):
                    await stream.send_all(block)
                    patience.deadline = trio.current_time() + _SILENCE_SECONDS
                if conversation.port not in GATEWAY_PORTS:  # HTTP servers take that for the end of the client.
                    await stream.send_eof()
            except trio.BrokenResourceError:
                pass  # The server has refused it.

        async with await self._subject.connect(conversation.port) as stream, trio.open_nursery() as nursery:
            patience = nursery.cancel_scope
            patience.deadline = trio.current_time() + _SILENCE_SECONDS
            nursery.start_soon(send)
            try:
                async for data in stream:
                    received += data
                    if len(received) > _RECEIVED_BYTES_MAX:
                        await trio.sleep_forever()
                    if b"text/event-stream" in data and b"\nevent:" in data:
                        break  # A watch never ends.
            except trio.BrokenResourceError:
                pass
            patience.cancel()
        ended.set()
        self.replies.update(reply.decode() for reply in _find_replies(bytes(received[:4096])))
        self.replies.update(f"S3 {code.decode()}" for code in _find_codes(bytes(received[:4096])))
        is_500 = received.removeprefix(b"HTTP/1.1 100 Continue\r\n\r\n").startswith(b"HTTP/1.1 500")
        if is_500 and _REFUSED_REPETITION not in received:
            place = f"status 500 for {conversation.data[:100]!r}"
            self._note(FindingKind.EXCEPTION, place, received.decode("latin-1"), [conversation])

    async def _check(self) -> None:
        self._subject.cluster.check_alive()
        await self._subject.check_answers()
        self._check_log()
        for pid, peak_bytes in self._subject.peak_memory_bytes().items():
            growth_bytes = peak_bytes - self._first_memory_bytes.setdefault(pid, peak_bytes)
            if growth_bytes > MEMORY_GROWTH_BYTES_MAX:
                process = "the server" if pid == self._subject.pids()["client"] else "the gateway"
                self._note(FindingKind.MEMORY, process, f"its memory has grown by {growth_bytes >> 20} MiB")

    def _check_log(self) -> None:
        for error in self._subject.new_errors():
            frames = re.findall(r'File \\?"[^"]*/([^"/\\]*)\\?", line (\d+)', error)
            place = "traceback at {}:{}".format(*frames[-1]) if frames else error.partition("event=")[2][:60]
            self._note(FindingKind.EXCEPTION, place, error)

    def _note(self, kind: FindingKind, place: str, text: str, causes: Sequence[Conversation] = ()) -> None:
        """Record a finding. Unless its causes are known, all recent conversations are suspects."""
        saved = {"has_users": self._subject.has_users, "sent": [each.to_json() for each in causes or self._recent]}
        if place not in self.findings:
            self.findings[place] = Finding(TARGET, kind, place, text, json.dumps(saved).encode())


async def replay(data: bytes, directory: Path) -> list[Finding]:
    """Send what a finding has saved to a new server, and return what goes wrong."""
    saved = json.loads(data)
    fuzzing = Round(Subject(directory, has_users=saved["has_users"]), measures_stalls=True)
    await fuzzing.replay([Conversation.from_json(each) for each in saved["sent"]])
    return list(fuzzing.findings.values())


def _cpu_ns(pid: int) -> int:
    """Return the CPU time of a process's main thread."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0])
