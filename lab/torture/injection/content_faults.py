"""Damage to the files of large content, which a running server has to repair by itself."""

from __future__ import annotations

from contextlib import suppress
from itertools import cycle
from pathlib import Path
from random import Random

import trio

from fileserver.server.blobs.directory import DIRECTORY_NAME
from lab.torture.injection.faults import BACK_SECONDS, FaultFailed, Run
from lab.torture.injection.plan import Fault

_CONTENT_BYTES = 512 * 1024
"""More than a server keeps in memory, so that reading it needs the disk."""
_BYSTANDERS = 3
_PAUSE_SECONDS = 0.1


async def content_rot(run: Run, fault: Fault, servers: tuple[int, ...]) -> str:
    """Write a large file, damage or remove it on a server's disk, and read it there until the server has repaired it.

    The first server also loses content that the clients use. Only that one does, so that good copies remain.
    """
    (server,) = servers
    random = Random(f"{run.servers.ids} {fault}")
    directory = run.servers.directory_of(server) / DIRECTORY_NAME
    name = b"rot/%d" % server
    content = random.randbytes(_CONTENT_BYTES)
    step = "store a large file"
    removes = fault.number % 2 == 0
    with trio.move_on_after(BACK_SECONDS):
        for through in cycle(run.servers.ids):
            if (await run.ask(through, b"write %b %d\r\n%b" % (name, len(content), content))).word == b"OK":
                break
            await trio.sleep(_PAUSE_SECONDS)
        # A write that was repeated leaves several files.
        while not (paths := _files_with(directory, content)):  # noqa: ASYNC110
            await trio.sleep(_PAUSE_SECONDS)
        others = sorted({*directory.rglob("*.blob")} - {*paths}) if server == run.servers.ids[0] else []
        for path in [*paths, *random.sample(others, min(len(others), _BYSTANDERS))]:
            _damage(path, random, removes=removes)
        step = f"repair {paths[-1].name}"
        while True:
            reply = await run.ask(server, b"read " + name)
            if reply.word == b"CONTENTS" and reply.content != content:
                raise FaultFailed(f"server {server} has sent other content than was written to {name.decode()}")
            if reply.word == b"CONTENTS" and _files_with(directory, content):
                return f"server {server}: {paths[-1].name} was {'removed' if removes else 'flipped'}, and is back"
            await trio.sleep(_PAUSE_SECONDS)
    raise FaultFailed(f"server {server} doesn't {step} within {BACK_SECONDS:.0f} s")


def _files_with(directory: Path, content: bytes) -> list[Path]:
    found = []
    for path in sorted(directory.rglob(f"*-{len(content)}-*.blob")):
        with suppress(FileNotFoundError):
            if path.read_bytes().startswith(content):
                found.append(path)
    return found


def _damage(path: Path, random: Random, *, removes: bool) -> None:
    with suppress(FileNotFoundError), path.open("r+b") as file:  # The server may have freed it meanwhile.
        if removes:
            path.unlink()
        else:
            offset = random.randrange(int(path.name.split("-")[1]))
            file.seek(offset)
            (byte,) = file.read(1)
            file.seek(offset)
            file.write(bytes([byte ^ random.randrange(1, 256)]))
