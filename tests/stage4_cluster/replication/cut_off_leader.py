"""A program that runs five servers and cuts off the leader for a while.

It creates a network namespace in which every server has its own address, and removes the leader's. The addresses of
this machine don't change.
"""

from __future__ import annotations

import ctypes
import fcntl
import json
import socket
import struct
import sys
from pathlib import Path
from typing import Final

import trio

from fileserver.client import Client
from tests.support.clusters import ProcessCluster, eventually
from tests.support.line_client import connected

NOT_ALLOWED: Final = 77
"""The exit status if this process isn't allowed to create a network namespace."""
_NEW_USER, _NEW_NETWORK = 0x10000000, 0x40000000
"""CLONE_NEWUSER and CLONE_NEWNET of <linux/sched.h>."""
_GET_FLAGS, _SET_FLAGS, _SET_ADDRESS, _SET_NETMASK = 0x8913, 0x8914, 0x8916, 0x891C
"""SIOCGIFFLAGS, SIOCSIFFLAGS, SIOCSIFADDR and SIOCSIFNETMASK of <linux/sockios.h>."""
_UP = 1
"""IFF_UP."""
_FLAGS_REQUEST: Final = struct.Struct("16sH14x")
"""``struct ifreq`` with flags: the interface's name and its flags."""
_ADDRESS_REQUEST: Final = struct.Struct("16sHH4s8x")
"""``struct ifreq`` with an address: the interface's name, the address family, an unused port, the address."""


def enter_own_network() -> bool:
    """Move this process to a new network namespace; return False if that isn't allowed."""
    unshare = ctypes.CDLL(None, use_errno=True).unshare
    return any(unshare(kinds) == 0 for kinds in (_NEW_NETWORK, _NEW_USER | _NEW_NETWORK))


def enable_loopback() -> None:
    """Bring up the namespace's loopback interface."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        answer = fcntl.ioctl(any_socket, _GET_FLAGS, _FLAGS_REQUEST.pack(b"lo", 0))
        flags = _FLAGS_REQUEST.unpack(answer)[1]
        fcntl.ioctl(any_socket, _SET_FLAGS, _FLAGS_REQUEST.pack(b"lo", flags | _UP))


def say(what: str) -> None:
    """Print a line for the test."""
    sys.stdout.write(what + "\n")


def peer_address(server_id: int) -> str:
    """Return the IP address at which other servers reach this one."""
    return f"10.0.0.{server_id}"


def set_address(server_id: int, *, there: bool) -> None:
    """Add or remove a server's address."""
    name = b"lo:%d" % server_id
    steps = [(_SET_ADDRESS, peer_address(server_id) if there else "0.0.0.0")]
    if there:
        steps.append((_SET_NETMASK, "255.255.255.255"))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        for call, address in steps:
            fcntl.ioctl(any_socket, call, _ADDRESS_REQUEST.pack(name, socket.AF_INET, 0, socket.inet_aton(address)))


async def main(directory: Path) -> None:
    """Start a cluster, cut off its leader, and connect it again."""
    enable_loopback()
    cluster = ProcessCluster(directory)
    config = json.loads(cluster.config_file.read_text())
    for server in config["servers"]:
        set_address(server["id"], there=True)
        server["peer"] = f"{peer_address(server['id'])}:9080"
    cluster.config_file.write_text(json.dumps(config))
    try:
        leader = await cluster.start()
        other = await cluster.follower()
        async with connected(cluster.port(leader)) as before, connected(cluster.port(other)) as client:
            await before.write("file", b"old")
            library = Client([f"127.0.0.1:{cluster.port(server_id)}" for server_id in (leader, other)])
            await trio.to_thread.run_sync(library.append, "log", "1")
            set_address(leader, there=False)
            # The leader receives this one, and can't tell yet that it is cut off.
            await trio.to_thread.run_sync(library.append, "log", "2")
            say(f"the client library has written {library.read('log').content!r}")

            async def another_leads() -> bool:
                return (await client.status())["leader"] not in (None, leader)

            await eventually("another server leads", another_leads)
            await client.write("file", b"new")
            say("the others accept writes")
            async with trio.open_nursery() as nursery:

                async def read() -> None:
                    file = await before.read("file")
                    say(f"the old leader returns {file and file.content!r}")

                nursery.start_soon(read)
                set_address(leader, there=True)
        await cluster.leader()
        await cluster.same_everywhere()
        say("all servers agree")
        cluster.check_logs()
    finally:
        cluster.close()


if __name__ == "__main__":
    if not enter_own_network():
        sys.exit(NOT_ALLOWED)
    trio.run(main, Path(sys.argv[1]))
