"""Promises 8 and 9: no protected version disappears or changes, and the cluster shows that it is protected.

What is protected follows from the steps alone. The servers' opinion is only compared with that.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from fileserver.client import Client
from fileserver.client.session import run, versions_in
from fileserver.model.keeping.kept import Fate, Version, VersionKind
from fileserver.model.names import path_of
from fileserver.model.queries import ListAllVersions, ListVersions
from tests.product.model import Protected, Protection, ShownFate, require

if TYPE_CHECKING:
    from tests.product.world import Result, World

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


def _try_to_delete(world: "World", version: Version) -> "Result":
    return world.via("client", "delete_version", path_of(version.name).decode(), version.id, user="admin")


def can_delete(world: "World", version: Version) -> bool:
    """Try to delete a version as the admin, without bypassing governance mode."""
    return not _try_to_delete(world, version).status


def fate_of(admin: Client, version: Version) -> Fate:
    """Return what the cluster shows for a version."""
    return admin.info(version.name) if version.is_latest else _listed_fates(admin, version.name)[version.id]


def _listed_fates(admin: Client, name: bytes) -> dict[int, Fate]:
    return {each.id: each.fate for each in versions_in(run(admin.session.call(ListVersions(name))))}


def _shown_fates(admin: Client, versions: dict[tuple[str, int], Version]) -> dict[tuple[str, int], ShownFate]:
    listed = {name: _listed_fates(admin, name) for name in {each.name for each in versions.values()}}
    shown = {}
    for key, version in versions.items():
        fate = listed[version.name][version.id]
        until = None if fate.protected_while_current else fate.protected_until
        shown[key] = ShownFate(version.is_latest, until, fate.protected_while_current, fate.legal_hold)
    return shown


def check_restored_fates(world: "World", admin: Client, saved: Protection) -> None:
    """Compare the fates with those before the backup, unless a version was replaced in between."""
    stored = stored_versions(admin, world.top) if saved.fates else {}
    for key, fate in _shown_fates(admin, {key: stored[key] for key in saved.fates.keys() & stored}).items():
        old = saved.fates[key]
        require(fate == old or fate.is_current != old.is_current, f"a restore has changed {old} to {fate}")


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
    protection.fates = _shown_fates(admin, {key: stored[key] for key in protection.versions})
    for (name, number), fate in protection.fates.items():
        version = stored[name, number]
        is_shown = fate.protected_until or fate.protected_while_current or fate.legal_hold
        require(is_shown, f"the protected version {number} of {name} is shown as unprotected")
        if (name, number, version.is_latest) not in protection.challenged:
            refusal = _try_to_delete(world, version)
            require(refusal.status, f"the protected version {number} of {name} can be deleted")
            if fate.protected_until:
                has_date = f"until {fate.protected_until:%Y-%m-%d}" in refusal.errors
                require(has_date, f"a refusal doesn't name the date {fate.protected_until}: {refusal.errors}")
            protection.challenged.add((name, number, version.is_latest))
