"""``bin/fs du``: how much content folders hold."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, groupby
from operator import itemgetter
from typing import Final, TypeAlias

import attrs
import click

from fileserver.cli.common import PlainNumber
from fileserver.cli.fs_commands.arguments import ExistingName
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.files.listing import HUMAN_READABLE, pages_of, print_line, report_missing
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.fs_commands.spelling import folders_above, shown, with_slash
from fileserver.cli.units import short_size
from fileserver.client import Client, ClientError, NoSuchFileError
from fileserver.client.history.all_versions import file_versions, folder_versions
from fileserver.client.history.unfinished_uploads import unfinished_uploads
from fileserver.client.session import expect, pages_in, run
from fileserver.host.process.exit_status import Exit
from fileserver.model.answers import Metadata
from fileserver.model.files import Name
from fileserver.model.keeping.kept import Version, VersionKind
from fileserver.model.names import AFTER_ALL_PATHS, is_too_long, path_of, up_to_slash
from fileserver.model.queries import ListFiles, Stat

_FEW_FILES: Final = 32
"""Folders with fewer files are listed in one batch."""
_Item: TypeAlias = tuple[Name, int, VersionKind | None]
"""A name, a size, and the kind of that version: `VersionKind.RECENT` in the safety net, and None for an upload."""
_Found: TypeAlias = tuple[Name, Iterable[_Item]] | None
"""A file's name or a folder's prefix, with its items; None if there is neither."""


@attrs.define
class _Usage:
    """The size includes the versions that retention rules and the safety net keep, and unfinished uploads."""

    size_bytes: int = 0
    files: int = 0
    kept_bytes: int = 0
    kept_versions: int = 0
    net_bytes: int = 0
    net_versions: int = 0
    upload_bytes: int = 0

    def add(self, other: _Usage) -> None:
        self.size_bytes += other.size_bytes
        self.files += other.files
        self.kept_bytes += other.kept_bytes
        self.kept_versions += other.kept_versions
        self.net_bytes += other.net_bytes
        self.net_versions += other.net_versions
        self.upload_bytes += other.upload_bytes


@click.command(cls=FileCommand)
@ExistingName(past=itemgetter("with_versions"), may_be_top=True).argument("folders", nargs=-1, metavar="[FOLDER]...")
@click.option("-s", "--summarize", is_flag=True, help="Show only the total of each FOLDER.")
@click.option("-d", "--max-depth", type=PlainNumber(), metavar="N", help="Show only N levels of folders below FOLDER.")
@click.option("--versions", "with_versions", is_flag=True, help="Include earlier versions and unfinished uploads.")
@HUMAN_READABLE
@JSON
@click.pass_obj
def du(
    cluster: ClusterAccess,
    folders: Sequence[bytes],
    summarize: bool,
    max_depth: int | None,
    with_versions: bool,
    is_short: bool,
    as_json: bool,
) -> None:
    """Show the size of a folder and of each folder below it.

    Each line shows a folder's total size in bytes, a tab, and its name. The grand total comes last. Without FOLDER, it
    covers the whole cluster, shown as ''. As with quotas, a copy counts in full even though it shares the original's
    content.

    --versions adds the versions that retention rules keep, also of deleted files, those in the safety net if you may
    write them, and the parts of unfinished S3 uploads; --json tells them apart. Each version counts in full, so the
    total can exceed what keep shows.
    """

    def show(name: Name, usage: _Usage) -> None:
        if as_json:
            kept = {"kept_versions": usage.kept_versions, "kept_bytes": usage.kept_bytes}
            in_net = {"net_versions": usage.net_versions, "net_bytes": usage.net_bytes}
            earlier = kept | in_net | {"upload_bytes": usage.upload_bytes} if with_versions else {}
            print_json(name=name, path=path_of(name), size=usage.size_bytes, files=usage.files, **earlier)
        else:
            sys.stdout.buffer.write(f"{short_size(usage.size_bytes) if is_short else usage.size_bytes}\t".encode())
            print_line(shown(name.decode()) or "''")

    exit_status = Exit.OK
    with cluster.connected() as client:
        names = [*folders] or [b""]
        if with_versions:
            from fileserver.client.history.losses import active_net  # noqa: PLC0415 - it takes time

            has_net = run(active_net(client.session)) is not None
            results: Iterable[_Found] = (_with_versions(client, name, has_net=has_net) for name in names)
        else:
            results = _current(client, names)
        for name, found in zip(names, results, strict=True):
            if found is None:
                report_missing(name)
                exit_status = Exit.NO_SUCH_FILE
            else:
                for row in _add_up(*found, 0 if summarize else max_depth):
                    show(*row)
    sys.exit(exit_status)


def _current(client: Client, names: Sequence[Name]) -> Iterator[_Found]:
    """Look all names up in two batches. Only a large folder takes a request of its own."""
    prefixes = {name: name and with_slash(name) for name in names if not is_too_long(with_slash(name))}
    replies = run(client.session.ask_all([ListFiles(each, limit=_FEW_FILES) for each in prefixes.values()]))
    listings = dict(zip(prefixes, replies, strict=True))
    samples = {
        name: [each for page in pages_in(reply) for each in page.files]
        for name, reply in listings.items()
        if not isinstance(reply, ClientError)
    }
    files = [name for name in names if name and (name not in listings or samples.get(name) == [])]
    replies = run(client.session.ask_all([*map(Stat, files)]))
    stats = dict(zip(files, replies, strict=True))
    for name in names:
        reply = stats[name] if name in stats else listings[name]
        if isinstance(reply, NoSuchFileError):
            yield None
        elif isinstance(reply, ClientError):
            raise reply
        elif name in stats:
            yield name, [(name, expect(Metadata, reply).file.size, VersionKind.CURRENT)]
        elif len(samples[name]) < _FEW_FILES:
            yield prefixes[name], [(each, file.size, VersionKind.CURRENT) for each, file in samples[name]]
        else:
            yield prefixes[name], _all_files(client, prefixes[name])


def _all_files(client: Client, prefix: Name) -> Iterator[_Item]:
    with run(client.session.download(ListFiles(prefix))) as listing:
        for page in pages_of(listing):
            for name, file in page.files:
                yield name, file.size, VersionKind.CURRENT


def _with_versions(client: Client, name: Name, *, has_net: bool) -> _Found:
    prefix = name and with_slash(name)
    if not is_too_long(prefix):
        items = _items_of(folder_versions, client, prefix, has_net=has_net)
        uploads = _uploads(client, prefix)
        if items is not None or uploads or not name:
            return prefix, chain(items or (), uploads)
    items = _items_of(file_versions, client, name, has_net=has_net)
    uploads = [each for each in _uploads(client, name) if each[0] == name]
    return None if items is None and not uploads else (name, chain(items or (), uploads))


def _uploads(client: Client, prefix: Name) -> list[_Item]:
    return [(each.name, each.size, None) for each in run(unfinished_uploads(client.session, prefix))]


def _items_of(
    list_versions: Callable[..., Iterator[Version]], client: Client, name: Name, *, has_net: bool
) -> Iterator[_Item] | None:
    """Return the items of a file or a folder; None if it has no version and no tombstone."""
    versions = list_versions(client.session, name)
    if has_net:
        versions = chain(versions, list_versions(client.session, name, only_net=True))
    first = next(versions, None)
    if first is None:
        return None
    return ((each.name, each.file.size, each.kind) for each in chain([first], versions) if not each.is_deletion)


def _add_up(top: Name, items: Iterable[_Item], max_depth: int | None) -> list[tuple[Name, _Usage]]:
    """Return the usage of a file, or of a folder and those below it. A folder comes after those that it contains."""
    usages = defaultdict(_Usage, {top: _Usage()})
    for parent, own in _by_parent(items):
        for relative in b"", *folders_above(parent[len(top) :])[:max_depth]:
            usages[top + relative].add(own)
    return sorted(usages.items(), key=lambda entry: path_of(entry[0]) + AFTER_ALL_PATHS)


def _by_parent(items: Iterable[_Item]) -> Iterator[tuple[Name, _Usage]]:
    """Add up consecutive items that are directly in one folder, so that they visit the folders above together."""
    for parent, siblings in groupby(items, lambda item: up_to_slash(item[0])):
        usage = _Usage()
        for name, size_bytes, kind in siblings:
            usage.size_bytes += size_bytes
            if kind is VersionKind.CURRENT:
                usage.files += name != parent  # A folder's marker isn't a file.
            elif kind is VersionKind.KEPT:
                usage.kept_bytes += size_bytes
                usage.kept_versions += 1
            elif kind is VersionKind.RECENT:
                usage.net_bytes += size_bytes
                usage.net_versions += 1
            elif kind is None:
                usage.upload_bytes += size_bytes
        yield parent, usage
