"""The environment of a run: the network, the disks and the preloaded library, as far as this machine allows them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from random import Random

import attrs

from lab.torture import preload
from lab.torture.disks import SmallDisks
from lab.torture.injection.plan import FaultKind
from lab.torture.network import namespaces, tun_network
from lab.torture.network.networks import FaultyNetwork
from lab.torture.network.proxy_network import ProxyNetwork
from lab.torture.servers import Servers

SETTINGS: Mapping[str, int] = {
    "snapshot_log_bytes": 2 * 1024 * 1024,
    "content_memory_bytes": 384 * 1024,
    "history_bytes": 1024 * 1024,
}
"""Faults are to hit snapshots, and servers that read large content from disk and remove it. The rest is as usual.

The history is small, because a larger snapshot is made less often, and every restart then replays more of the log.
"""


@attrs.frozen(slots=True, kw_only=True)
class Environment:
    """What a run can use."""

    network: FaultyNetwork
    disks: SmallDisks | None
    servers: Servers
    kinds: frozenset[FaultKind]
    """The kinds of faults that were asked for and are possible."""
    skipped: tuple[str, ...]
    """The kinds that aren't possible, each with the reason."""


@contextmanager
def make_environment(
    directory: Path,
    ids: Collection[int],
    wanted: Collection[FaultKind],
    random: Random,
    *,
    isolated: bool,
    proxy: bool = False,
    settings: Mapping[str, int] = SETTINGS,
) -> Iterator[Environment]:
    """Prepare a run in an empty directory, for a ``with`` block.

    Args:
        directory: where all files of the run go.
        ids: the ids of the servers.
        wanted: the kinds of faults that may be needed.
        random: for the network.
        isolated: whether this process has its own namespaces, see `lab.torture.network.namespaces`.
        proxy: whether to use proxies for network faults in any case.
        settings: fields of the cluster's configuration.

    Raises:
        OSError, NotReady: something failed that should be possible.
    """
    kinds = set(wanted)
    skipped: list[str] = []

    def skip(kind: FaultKind, why: str) -> None:
        if kind in kinds:
            kinds.remove(kind)
            skipped.append(f"{kind.value}: {why}")

    has_tun = isolated and not proxy and tun_network.can_be_used()
    has_disks = isolated and namespaces.is_isolated()
    library = preload.build_library(directory) if kinds & {FaultKind.SLOW_FLUSH, FaultKind.CLOCK} else None
    if library is None:
        skip(FaultKind.SLOW_FLUSH, "there is no C compiler (apt-get install gcc)")
        skip(FaultKind.CLOCK, "there is no C compiler (apt-get install gcc)")
    if not has_disks:
        skip(FaultKind.DISK_FULL, "mounting small file systems needs namespaces of our own")
    network: FaultyNetwork = tun_network.TunNetwork(ids, random) if has_tun else ProxyNetwork(ids, random)
    small: SmallDisks | None = None
    try:
        small = SmallDisks(directory, ids) if FaultKind.DISK_FULL in kinds else None
        servers = Servers(ids, directory, network, library, settings)
        try:
            yield Environment(
                network=network, disks=small, servers=servers, kinds=frozenset(kinds), skipped=tuple(skipped)
            )
        finally:
            servers.close()
    finally:
        if small is not None:
            small.close()
        network.close()
