"""Uses kept versions, for tests that compare a release with today's code."""

from __future__ import annotations

from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.commands import Proposal, Revert
from tests.support.clusters import noise


def use_kept_versions(client: Client, folder: str) -> None:
    """Edit, rename, delete, revert and purge files under a rule."""
    client.keep(folder, versions=20, allow_loss=True)  # Old servers have no preview of the loss.
    for size_bytes in (10, 200_000):
        name = f"{folder}{size_bytes}"
        first = client.write(name, noise(1, size_bytes), attributes={"mode": "0100600", "uid": "7"})
        client.patch(name, 2, b"patch")
        purged = client.append(name, b"tail")
        client.truncate(name, size_bytes - 1)
        client.set_attributes(name, {"mtime": "5"})
        client.rename(name, f"{name}-renamed")
        # `Client.revert` refuses the clusters of old releases, which these steps also run against.
        run(client.session.call(Proposal((Revert(name.encode(), first),))))
        client.copy(name, f"{name}-renamed")
        client.delete(f"{name}-renamed")
        # While the file is patched, a purge has it rewritten in the background, and that would race with these steps.
        client.purge(name, version=purged)


def kept_versions_in(client: Client, folder: str) -> list[object]:
    """Return all that `use_kept_versions` has left."""
    return [
        (each.name, each.version, each.modified, each.attributes, client.read(name, version=each.version).content)
        for name in (f"{folder}{size}{end}" for size in (10, 200_000) for end in ("", "-renamed"))
        for each in client.versions(name)
        if each.is_kept and not each.is_deletion
    ] + [(each.name, each.version, client.read(each.name).content) for each in client.list(folder)]
