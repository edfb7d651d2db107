"""Promise 8: no protected version disappears or changes.

What is protected follows from the steps alone. The servers' opinion of that is never consulted.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from fileserver.client import Client
from fileserver.client.session import run, versions_in
from fileserver.model.keeping.kept import Version, VersionKind
from fileserver.model.names import path_of
from fileserver.model.queries import ListAllVersions
from tests.product.model import Protected, require

if TYPE_CHECKING:
    from tests.product.world import World

_PAGE_VERSIONS = 1000


def _listing(admin: Client, top: bytes) -> Iterator[Version]:
    query = ListAllVersions(_PAGE_VERSIONS, prefix=top, start=top)
    while page := versions_in(run(admin.session.call(query))):
        yield from page
        query = ListAllVersions(_PAGE_VERSIONS, prefix=top, start=page[-1].name, before=page[-1].id)


def stored_versions(admin: Client, top: str) -> dict[tuple[str, int], Version]:
    """Return the current and kept versions by name and id. Reads wouldn't do, since the history can answer them."""
    versions = (each for each in _listing(admin, top.encode()) if not each.is_deletion)
    return {(path_of(each.name).decode().removeprefix(top), each.id): each for each in versions}


def _metadata_of(version: Version) -> tuple:
    """Leave out the tags, which Object Lock doesn't protect."""
    file = version.dated_file
    return file.size, file.modified_us, {key: text for key, text in file.attributes if key != "x-amz-tagging"}


def can_delete(world: "World", version: Version) -> bool:
    """Try to delete a version as the admin, without bypassing governance mode."""
    path = path_of(version.name).decode()
    return not world.via("client", "delete_version", path, version.id, user="admin").status


def check_protected(world: "World", *, reads_content: bool) -> None:
    """Check the versions that were protected before the last step, and remember those that have become so.

    A version that is merely kept would pass that check, so each also has to withstand a deletion, both while it is
    current and afterwards.
    """
    model, admin = world.model, world.admin(world.here)
    protection, stored = model.protection, stored_versions(admin, world.top)

    def content_of(version: Version) -> bytes:
        return admin.read(version.name, version=version.file.version).content

    for (name, number), old in protection.versions.items():
        version = stored.get((name, number))
        require(version, f"the protected version {number} of {name} has disappeared")
        is_same = _metadata_of(version) == old.metadata
        if is_same and reads_content:
            is_same = content_of(version) == old.content
        require(is_same, f"the protected version {number} of {name} has changed")
    data = {name for name, file in model.tree.files.items() if not file.has_lock_mark}
    for (name, number), version in stored.items():
        is_data = name in data or (name and version.kind is VersionKind.KEPT)
        if is_data and protection.covers(name, number) and (name, number) not in protection.versions:
            protection.versions[name, number] = Protected(content_of(version), _metadata_of(version))
    for name, number in protection.versions:
        version = stored[name, number]
        if (name, number, version.is_latest) not in protection.challenged:
            require(not can_delete(world, version), f"the protected version {number} of {name} can be deleted")
            protection.challenged.add((name, number, version.is_latest))
