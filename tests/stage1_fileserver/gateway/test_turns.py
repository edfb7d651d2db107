"""Requests about very many files leave the gateway time for others."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from fileserver.client.selection.exclusions import Exclusions
from fileserver.client.sync.folder_revert import compare
from fileserver.gateway.s3.api.buckets import list_buckets
from fileserver.model.answers import FilePage, FoundInstant, Status
from fileserver.model.files import FOLDER, File
from fileserver.model.keeping.kept import Instant
from fileserver.model.keeping.ttls import Chosen
from fileserver.model.queries import GetStatus, ListFiles
from fileserver.model.versions import PREVIOUS_VERSION
from tests.stage6_speed.counting import lines_run

FILE = File(1, 0, 0, b"")


def test_the_dates_of_many_buckets_are_not_all_looked_up_at_once() -> None:
    tasks = []

    async def files(_query):
        return [(b"b%04d/" % number, FOLDER) for number in range(600)]

    async def lookup(_name):
        tasks.append(len(asyncio.all_tasks()))
        return FILE

    async def no_buckets():
        return []

    call = SimpleNamespace(query={}, files=files, lookup=lookup, buckets_with_rules=no_buckets)
    assert asyncio.run(list_buckets(call)).body.count(b"<CreationDate>") == 600
    assert max(tasks) < 300


def test_a_revert_spends_little_on_unchanged_files() -> None:
    def lines_with(count: int) -> int:
        page = FilePage([(b"a/b/%d" % number, FILE) for number in range(count)], 0)

        async def call(request):
            if isinstance(request, GetStatus):
                return Status({"cluster_version": PREVIOUS_VERSION})
            return [page] if isinstance(request, ListFiles) else FoundInstant(Instant(1, 1))

        comparison = compare(SimpleNamespace(call=call), b"a/", Chosen(1), Exclusions(["*.tmp"]), skips_unknown=False)
        return lines_run(lambda: asyncio.run(comparison))

    lines_with(0)  # The first run compiles regular expressions.
    assert lines_with(1000) - lines_with(0) < 10 * 1000
