"""All planted bugs, by name."""

from __future__ import annotations

from typing import Final

from tests.stage5_evidence.planted import (
    application,
    backups,
    blobs,
    buckets,
    client,
    consensus,
    dates,
    disk,
    expiry,
    features,
    folders,
    history,
    kept,
    keys,
    links,
    lost_disks,
    lost_majority,
    marks,
    meetings,
    membership,
    messages,
    minority,
    mounts,
    moves,
    multipart,
    packing,
    past,
    permissions,
    proposals,
    protection,
    replies,
    sealing,
    services,
    standby,
    undoing,
    uploads,
)
from tests.stage5_evidence.planted.buggy_server import BuggyServer, name_of

BUGS: Final[dict[str, type[BuggyServer]]] = {
    name_of(bug): bug
    for module in (
        messages,
        minority,
        links,
        disk,
        application,
        history,
        past,
        kept,
        protection,
        backups,
        dates,
        buckets,
        permissions,
        consensus,
        membership,
        moves,
        lost_disks,
        lost_majority,
        replies,
        expiry,
        features,
        folders,
        multipart,
        blobs,
        sealing,
        packing,
        uploads,
        proposals,
        client,
        mounts,
        meetings,
        marks,
        standby,
        services,
        keys,
        undoing,
    )
    for bug in vars(module).values()
    if isinstance(bug, type) and issubclass(bug, BuggyServer) and bug.__module__ == module.__name__
    if not bug.__name__.startswith("_")
}
