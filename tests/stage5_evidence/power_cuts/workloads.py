"""What clients do when the power fails. Each workload has its own file names, and reaches other files on disk."""

from __future__ import annotations

from abc import ABC, abstractmethod
from random import Random
from typing import Final

from tests.stage5_evidence.power_cuts.connection import Connection, request
from tests.stage5_evidence.power_cuts.failures import Violation
from tests.stage5_evidence.power_cuts.ledger import Change, Ledger, write

MIB: Final = 1 << 20


class Workload(ABC):
    """A client that continues after each power cut."""

    pause_seconds = 0.0
    """Keeps a heavy workload from crowding out the others."""

    @abstractmethod
    def step(self, connection: Connection, ledger: Ledger, random: Random) -> None:
        """Make the next change."""

    def check(self, connection: Connection) -> None:  # noqa: B027 - the ledger is enough for most
        """Raise Violation if anything but the current files is wrong after a restart."""


def _delete(name: str) -> Change:
    return Change([request(f"delete {name}")], {name: None})


class SmallFiles(Workload):
    """Writes, appends, transactions, renames and deletes, which fill the log and cause snapshots."""

    def step(self, connection: Connection, ledger: Ledger, random: Random) -> None:
        name, other = (f"small/{number}" for number in random.sample(range(60), 2))
        old = ledger.files.get(name)
        data = random.randbytes(random.randrange(1, 3000))
        first = write(name, data)
        second = write(other, random.randbytes(9000))
        transaction = [request("begin"), *first.requests, *second.requests, request("commit")]
        changes = [
            first,
            Change([request(f"append {name}", data)], {name: (old or b"") + data}),
            Change(transaction, first.files | second.files),
        ]
        if old is not None:
            changes += _delete(name), Change([request(f"rename {name} {other}")], {name: None, other: old})
        ledger.commit(connection, random.choice(changes))


class NumberedAppends(Workload):
    """Sends an unanswered append again after the cut, and expects it to be applied once."""

    def __init__(self) -> None:
        self._acknowledged = 0

    def step(self, connection: Connection, ledger: Ledger, random: Random) -> None:
        number = self._acknowledged + 1
        append = request(f"once appender {number} append appended", b"x")
        ledger.commit(connection, Change([append], {"appended": b"x" * number}))
        self._acknowledged = number


class Objects(Workload):
    """Writes and deletes files that get a blob each, at once or when memory is short."""

    pause_seconds = 0.02

    def step(self, connection: Connection, ledger: Ledger, random: Random) -> None:
        *numbers, deleted = random.sample(range(500), 9)
        contents = {number: random.randbytes(random.choice((1024, 4096, 8192, 8192))) for number in numbers}
        ledger.commit(connection, *(write(f"objects/{number}", content) for number, content in contents.items()))
        if f"objects/{deleted}" in ledger.files:
            ledger.commit(connection, _delete(f"objects/{deleted}"))


class TinyFiles(Workload):
    """Writes enough files for the store to pack them."""

    def step(self, connection: Connection, ledger: Ledger, random: Random) -> None:
        numbers = random.sample(range(40_000), 200)
        ledger.commit(connection, *(write(f"tiny/{number}", random.randbytes(16)) for number in numbers))


class LargeFiles(Workload):
    """Writes content that bypasses the log."""

    pause_seconds = 0.2

    def step(self, connection: Connection, ledger: Ledger, random: Random) -> None:
        bytes_max = random.choice((MIB, MIB, MIB, 9 * MIB))
        content = random.randbytes(random.randrange(140_000, bytes_max))
        ledger.commit(connection, write(f"large/{random.randrange(2)}", content))


class MultipartUploads(Workload):
    """Continues its upload after a cut, without sending the acknowledged parts again."""

    pause_seconds = 0.1

    def __init__(self) -> None:
        self._upload: str | None = None
        self._parts: list[bytes] = []
        self._revision = 0

    def step(self, connection: Connection, ledger: Ledger, random: Random) -> None:
        content = b"".join(self._parts)
        if self._upload is None or ledger.files.get("multipart") == content:
            upload = random.randbytes(8).hex()
            connection.execute(f"upload-begin multipart {upload}")
            self._upload = upload
            self._parts = []
        elif len(self._parts) < 3:
            part = random.randbytes(random.choice((1000, 60_000, 2 * MIB)))
            self._revision = connection.execute(f"upload-part multipart {self._upload} {len(self._parts) + 1}", part)
            self._parts.append(part)
        else:
            complete = request(f"upload-complete multipart {self._upload} {self._revision}", b"1 2 3")
            ledger.commit(connection, Change([complete], {"multipart": content}))


class Patches(Workload):
    """Fragments a file until the leader compacts it."""

    pause_seconds = 0.01

    def step(self, connection: Connection, ledger: Ledger, random: Random) -> None:
        old = ledger.files.get("patched")
        if old is None:
            ledger.commit(connection, write("patched", random.randbytes(MIB)))
            return
        patch = random.randbytes(random.randrange(1, 30_000))
        offset = random.randrange(len(old) - len(patch))
        new = old[:offset] + patch + old[offset + len(patch) :]
        ledger.commit(connection, Change([request(f"patch patched {offset}", patch)], {"patched": new}))


class KeptVersions(Workload):
    """Writes under a retention rule, and purges. Kept versions must stay, and purged ones must never return."""

    pause_seconds = 0.05

    def __init__(self) -> None:
        self._has_rule = False
        self._versions: dict[tuple[str, int], bytes | None] = {}
        """The content by name and version; None after a purge."""

    def step(self, connection: Connection, ledger: Ledger, random: Random) -> None:
        if not self._has_rule:
            connection.execute("keep 1 0 0 kept/")
            self._has_rule = True
        name = f"kept/{random.randrange(4)}"
        content = random.randbytes(random.choice((50, 8192, 200_000)))
        version = ledger.commit(connection, write(name, content))
        if random.random() < 0.15:
            self._purge(connection, name)
        self._versions[name, version] = content

    def _purge(self, connection: Connection, name: str) -> None:
        earlier = [(each, version) for each, version in self._versions if each == name]
        for key in earlier:  # Without a reply, either outcome is right.
            del self._versions[key]
        connection.execute(f"purge * 0 {name}")
        self._versions.update(dict.fromkeys(earlier))

    def check(self, connection: Connection) -> None:
        for (name, version), content in self._versions.items():
            if connection.read_version(name, version) != content:
                problem = "is back after a purge" if content is None else "is lost"
                raise Violation(f"version {version} of {name} {problem}")


def mixed_workloads() -> list[Workload]:
    """Return the workloads that together reach every kind of file in a server's directory."""
    return [SmallFiles(), NumberedAppends(), Objects(), LargeFiles(), MultipartUploads(), Patches(), KeptVersions()]
