"""Deletes the files of a load from a cluster that has other files, too."""

from __future__ import annotations

from contextlib import suppress

from fileserver.client import Client
from lab.bench.load import generator
from lab.bench.load.load import Load, is_of


def delete_files(load: Load) -> int:
    """Delete the load's files through any of its servers; return how many are left, normally 0.

    The files are listed again afterwards, because an interrupted load may have had writes in flight.

    Raises:
        ClientError: the files can't be listed.
    """
    with Client(load.servers) as client:
        names = _names(load, client)
        for address in load.servers * 2:
            if not names:
                break
            with suppress(OSError):  # This server has gone; try the next one.
                generator.delete(load.at([address]), names)
            names = _names(load, client)
    return len(names)


def _names(load: Load, client: Client) -> list[bytes]:
    return [file.name for file in client.list(f"{load.folder}/") if is_of(load, file.name)]
