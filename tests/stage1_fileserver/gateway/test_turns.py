"""Requests about very many files leave the gateway time for others."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

from fileserver.gateway.s3.api.buckets import list_buckets
from fileserver.model.files import FOLDER, File

FILE = File(1, 0, 0, b"")


def test_the_dates_of_many_buckets_are_not_all_looked_up_at_once() -> None:
    tasks = []

    async def files(_query):
        return [(b"b%04d/" % number, FOLDER) for number in range(600)]

    async def lookup(_name):
        tasks.append(len(asyncio.all_tasks()))
        return FILE

    async def wait(_limit):
        pass

    call = SimpleNamespace(query={}, files=files, lookup=lookup, wait_to_list=wait)
    with patch("fileserver.gateway.s3.api.buckets.emptied_buckets", AsyncMock(return_value=[])):
        assert asyncio.run(list_buckets(call)).body.count(b"<CreationDate>") == 600
    assert max(tasks) < 300
