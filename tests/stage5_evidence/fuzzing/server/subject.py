"""The server that is fuzzed, as its operator sees it: a cluster of one real process with a real disk."""

from __future__ import annotations

import io
import json
import re
from pathlib import Path
from random import Random
from typing import Any, Final

import trio

from fileserver.server.directory.check import check as check_directory
from fileserver.store.tables.history.history import GRACE_US
from tests.stage5_evidence.fuzzing.server import s3_grammar, s3_signing
from tests.stage5_evidence.fuzzing.server.conversations import signed_in
from tests.stage5_evidence.fuzzing.server.line_grammar import token_setting
from tests.stage5_evidence.fuzzing.server.templates import KEYS, MAX_FILE_BYTES
from tests.support.clusters import READY_SECONDS, ProcessCluster, eventually
from tests.support.programs import children

SERVER: Final = 1
_PERMISSIONS: Final = {b"root": b"admin ", b"anna": b"admin a/\nread b/", b"slow": b"write \nrequests 3"}
_SNAPSHOT_LOG_BYTES: Final = 512 * 1024
_SOON_SECONDS: Final = 1000
"""Files that expire sooner could do so while two states are compared."""
_is_bad_line: Final = re.compile(r"Traceback|level=(error|critical)").search


def _missing(lines: list[bytes], others: list[bytes]) -> str:
    """Describe the lines that the others lack."""
    missing = sorted(line[:300] for line in {*lines} - {*others})
    return f"{len(missing)} lines, {missing[:5]} to {missing[5:][-5:]}"


class Subject:
    """A server. Methods raise AssertionError if it doesn't work."""

    def __init__(self, directory: Path, *, has_users: bool) -> None:
        self.cluster: Final = ProcessCluster(
            directory,
            nodes=1,
            max_file_bytes=MAX_FILE_BYTES,
            history_bytes=4 * MAX_FILE_BYTES,
            snapshot_log_bytes=_SNAPSHOT_LOG_BYTES,
            request_timeout=READY_SECONDS,
            allow_flush=True,
            audit_log=True,
            encrypted_disks=has_users,
        )
        config = json.loads(self.cluster.config_file.read_text())
        self.entry: Final[dict[str, Any]] = config["servers"][0]
        """The server's entry in ``cluster.json``."""
        self.entry["s3"] = f"127.0.0.1:{self.cluster.port(SERVER) + 300}"
        self.cluster.config_file.write_text(json.dumps(config))
        self.has_users: Final = has_users
        self.version = 0
        """The latest version that the server is known to have given out."""
        self._upload_id = b""
        self._log_offsets = dict.fromkeys(("server.log", "output"), 0)

    async def connect(self, port: str) -> trio.SocketStream:
        """Connect to the port with this key in ``cluster.json``."""
        client = trio.socket.socket()
        try:
            await client.connect(("127.0.0.1", int(self.entry[port].rpartition(":")[2])))
        except BaseException:
            client.close()
            raise
        return trio.SocketStream(client)

    def finished(self, port: str, data: bytes) -> bytes:
        """Return the bytes to send now for a conversation's data."""
        return s3_signing.finished(data.replace(b"<upload>", self._upload_id)) if port == "s3" else data

    async def _ask_s3(self, request: bytes) -> bytes:
        return await self.ask("s3", self.finished("s3", signed_in("s3", b"root", request)))

    async def renew_upload(self) -> None:
        """Begin a multipart upload with one part, since fuzzed requests end the one they refer to."""
        if found := re.search(rb"<UploadId>(.*)</UploadId>", await self._ask_s3(s3_grammar.BEGIN_UPLOAD)):
            self._upload_id = found[1]
            await self._ask_s3(s3_grammar.PUT_PART)

    async def ask(self, port: str, requests: bytes) -> bytes:
        """Send requests, the last of which closes the connection, and return all replies."""
        with trio.move_on_after(READY_SECONDS):
            try:
                async with await self.connect(port) as stream:
                    await stream.send_all(requests)
                    return b"".join([data async for data in stream])
            except (OSError, trio.BrokenResourceError) as error:
                raise AssertionError(f"the {port} port doesn't answer: {error}") from None
        raise AssertionError(f"the {port} port doesn't answer within {READY_SECONDS:.0f} s")

    async def operate(self, requests: bytes) -> bytes:
        """Send requests as the operator, whose permissions no fuzzed request can remove; return the replies."""
        token = (self.cluster.place(SERVER) / "operator-token").read_bytes().strip()
        replies = await self.ask("client", b"auth operator %b\r\n%bquit\r\n" % (token, requests))
        assert replies.startswith(b"OK\r\n"), f"the operator can't sign in: {replies[:200]!r}"
        assert replies.endswith(b"OK\r\n"), f"the operator isn't answered: {replies[-200:]!r}"
        return replies[4:-4]

    async def check_answers(self) -> None:
        """Check that the server executes requests, and answers on all ports."""
        replies = await self.operate(b"cas never-written 1 0\r\n\r\nstat never-written\r\nstatus\r\n")
        assert b"ERR_INTERNAL" not in replies, f"the server can't execute requests: {replies[:200]!r}"
        self.version = json.loads(replies[replies.index(b"{") :])["version"]
        assert await self.ask("memcached", b"version\r\nquit\r\n"), "the memcached port doesn't answer"
        page = await self.ask("http", b"GET /session HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        assert page.startswith(b"HTTP/1.1 "), f"the HTTP port doesn't answer: {page[:200]!r}"
        refusal = await self.ask("s3", b"?\r\n\r\n")  # A valid request would wait for an import to end.
        assert refusal.startswith(b"HTTP/1.1 "), f"the S3 port doesn't answer: {refusal[:200]!r}"

    async def reset(self, *, is_importing: bool = False) -> None:
        """Undo what keeps fuzzed requests from getting far: quotas, changed users and missing files."""
        requests = b"remove-user *\r\n"
        if not is_importing:
            requests = b"import-end backup 0\r\n\r\n" + requests
        for name, permissions in _PERMISSIONS.items() if self.has_users else ():
            settings = b"%b\n%b" % (permissions, token_setting(name))
            requests += b"add-user %b %d\r\n%b\r\n" % (name, len(settings), settings)
            requests += b"set-key %b %d\r\n%b\r\n" % (name, len(KEYS[name]), KEYS[name])
        if self.has_users:
            requests += b"remove-user anyone\r\n"
        for line in (await self.operate(b"quotas\r\n")).split(b"\n")[1:-2][:100]:
            requests += b"set-quota 0 0 %b\r\n" % b"".join(line.split(b" ")[4:])
        if not is_importing:
            for name, content in ((b"a/1", b"hello"), (b"a/number", b"7"), (b"a/large", bytes(MAX_FILE_BYTES - 1))):
                requests += b"write %b %d\r\n%b\r\n" % (name, len(content), content)
            requests += b"keep 1 0 0 locked/\r\nobject-lock locked/ 0 0\r\nwrite locked/1 0\r\n\r\n"
        await self.operate(requests)

    def new_errors(self) -> list[str]:
        """Return the tracebacks and errors that the server has logged since the last call."""
        errors = []
        for name, offset in self._log_offsets.items():
            with (self.cluster.place(SERVER) / name).open("rb") as file:
                file.seek(offset)
                data = file.read()
            text = data[: data.rfind(b"\n") + 1]
            self._log_offsets[name] += len(text)
            records = re.split(r"\n(?=timestamp=)", text.decode("utf-8", "replace"))
            errors += [record.strip().replace("\\n", "\n") for record in records if _is_bad_line(record)]
        return errors

    def pids(self) -> dict[str, int]:
        """Return the process that serves each port. That for HTTP only runs after the first request."""
        pid = self.cluster.pid(SERVER)
        gateways = children(pid)
        return {"client": pid, **({"http": gateways[0]} if gateways else {})}

    def peak_memory_bytes(self) -> dict[int, int]:
        """Return the most memory that each process has ever used."""
        peaks = {
            pid: re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()) for pid in self.pids().values()
        }
        return {pid: int(found[1]) * 1024 for pid, found in peaks.items() if found}

    async def restart(self, *, from_snapshot: bool) -> None:
        """Kill the server, check the invariants of its store, and start it again."""
        if from_snapshot:
            await self._cause_snapshot()
        self.cluster.check_alive()
        self.cluster.kill(SERVER)
        contents = check_directory(self.cluster.place(SERVER))
        assert contents.broken_invariant is None, f"the store contradicts itself: {contents.broken_invariant}"
        await self.cluster.start()

    async def check_restarts(self) -> None:
        """Check that the state is the same after a restart from the log, and after one from a snapshot."""
        await eventually("the history keeps no change only for the watchers", self._is_grace_over)
        before = await eventually("no file is about to expire", self._lasting_state)
        for source in ("the log", "a snapshot"):
            await self.restart(from_snapshot=source == "a snapshot")
            after = await self._lasting_state() or []
            changes = f"lost {_missing(before, after)}, and gained {_missing(after, before)}"
            assert before == after, f"the state differs after a restart from {source}: it has {changes}"

    async def _is_grace_over(self) -> bool:
        """Return whether the history is within its budget again, which takes a while after a large deletion."""
        ages = re.findall(rb" (\d+) \S+\n", (await self.operate(b"log\r\n"))[-10_000:].removesuffix(b"\r\n"))
        await self.operate(b"cas never-written 1 0\r\n\r\n")  # The store's clock advances only with the log.
        if is_recent := bool(ages) and int(ages[-1]) <= GRACE_US / 1e6:
            await trio.sleep(1)
        return not is_recent

    async def _lasting_state(self) -> list[bytes] | None:
        """Return files, users, quotas and history without their times. If files expire soon, put that off instead."""
        backup = io.BytesIO(b"".join([await self.operate(b"%b\r\n" % it) for it in (b"users 1", b"quotas", b"dump")]))
        state, expiring = [], []
        while line := backup.readline():
            words = line.split(b" ")
            if words[0] == b"FILE":
                seconds, words[3] = int(words[3]), b"never" if words[3] == b"0" else b"expires"
                line = b" ".join(words) + backup.read(int(words[2]) + 2)
                expiring += [words[4].rstrip(b"\r\n")] if 0 < seconds < _SOON_SECONDS else []
            state.append(line)
        assert state[-1] == b"END\r\n", f"the backup is incomplete: {state[-1][:200]!r}"
        if expiring:
            await self.operate(b"".join(b"touch %b 86400\r\n" % name for name in expiring))
            return None
        changes = (await self.operate(b"log\r\n")).split(b"\n")[1:]
        return state + [re.sub(rb" \d+ (\S+)$", rb" \1", change) for change in changes]

    async def _cause_snapshot(self) -> None:
        """Fill the log with changes that are refused, until a snapshot has the present state."""
        status = await eventually("the server has a status", lambda: self.cluster.status(SERVER))
        filler = b"cas never-written 1 100000\r\n%b\r\n" % Random(0).randbytes(100_000)

        async def is_made() -> bool:
            await self.operate(filler * 5)
            names = [path.name for path in self.cluster.place(SERVER).glob("snapshot-*.snap")]
            return any(int(name.split("-")[1]) >= status["applied_index"] for name in names)

        await eventually("the server makes a snapshot", is_made)
