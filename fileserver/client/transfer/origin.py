"""Remembers from which cluster ``get --delete`` has filled a directory, which may have files that another one lacks.

The id is an extended attribute of the directory. A file would show up in the user's tree, and ``put`` would upload it.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Final

from fileserver.client.transfer.get import Get
from fileserver.client.transfer.preview import replaced_files
from fileserver.client.transfer.transfer import Transfer

_ATTRIBUTE: Final = "user.quintet.cluster"


async def run_with_origin(transfer: Transfer, get: Get) -> bool:
    """Do the first `Get.run` of a command. One that deletes checks the directory's cluster, and records its own."""
    rules = transfer.rules
    if rules.deletes:
        await _confirm_origin(transfer)
    is_complete = await get.run()
    if rules.deletes and not rules.is_dry_run:
        _remember(transfer)
    return is_complete


async def _confirm_origin(transfer: Transfer) -> None:
    """Return only if the directory is from no other cluster, would lose no file, or the user accepts the loss."""
    former = _recall(transfer)
    client = transfer.client
    if former and not client.first_cluster_id:  # A server that has just started learns the id from its first leader.
        await client.check_status()
    if not former or former == client.first_cluster_id:
        return
    paths = sorted(map(os.fsdecode, await replaced_files(transfer, includes_deleted=True)))
    if not paths:
        return
    files = "1 local file" if len(paths) == 1 else f"{len(paths):,} local files"
    loss = (
        f"{os.fsdecode(transfer.directory.path)} was filled from the cluster {former}, but the addresses now lead to "
        f"another cluster, as after a restore. This deletes or replaces {files}, such as {paths[0]}, of which there "
        "may be no other copy"
    )
    transfer.report.confirm_loss(
        loss, paths, "if the local files are newer, first upload them with put, without --delete"
    )


def _remember(transfer: Transfer) -> None:
    """Note the present cluster on the directory, if the file system can."""
    present = transfer.client.first_cluster_id
    if present and hasattr(os, "setxattr") and _recall(transfer) != present:
        with suppress(OSError):
            os.setxattr(transfer.directory.path, _ATTRIBUTE, present.encode())


def _recall(transfer: Transfer) -> str | None:
    if hasattr(os, "getxattr"):
        with suppress(OSError):
            noted: bytes = os.getxattr(transfer.directory.path, _ATTRIBUTE)
            return noted.decode(errors="replace")
    return None
