"""Creates more content than the safety net has room for, without filling the machine."""

from __future__ import annotations

from fileserver.client import Client

_COPIES = 50


def write_more_than_fits(client: Client, folder: str) -> None:
    """Write files that together exceed the net's limit on an in-memory server. They share their content."""
    size_bytes = client.status()["safety_net"]["disk_bytes_max"] // (_COPIES - 10)
    client.write(f"{folder}0", bytes(size_bytes))
    for number in range(1, _COPIES):
        client.copy(f"{folder}0", f"{folder}{number}")
