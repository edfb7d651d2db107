"""``/watch``: server-sent events."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPConnection
from itertools import cycle
from types import SimpleNamespace
from typing import Any

import pytest

from fileserver.gateway.rest.routes import history
from tests.support.gateway import Web, alone, web_next_to

Event = dict[str, str]


@pytest.fixture(scope="module")
def web() -> Iterator[Web]:
    """Start a separate server, because these tests count versions, and other tests leave files that expire."""
    with alone() as client_port, web_next_to(client_port) as web:
        yield web


@contextmanager
def watching(web: Web, query: str, **headers: str) -> Iterator[Iterator[Event]]:
    """Yield the events as an EventSource would take them apart, comments included."""
    connection = HTTPConnection("127.0.0.1", web.port, timeout=30)
    connection.request(
        "GET", f"/watch?{query}", headers={key.replace("_", "-"): value for key, value in headers.items()}
    )
    response = connection.getresponse()
    assert (response.status, response.getheader("content-type")) == (200, "text/event-stream; charset=utf-8")

    def events() -> Iterator[Event]:
        event: Event = {}
        while line := response.readline().decode():
            if line == "\n":
                yield event
                event = {}
            else:
                field, _, value = line.rstrip("\n").partition(": ")
                event[field] = value

    try:
        yield events()
    finally:
        response.close()
        connection.close()


class Pauses:
    """The pauses of watches. Each lasts until the test ends it."""

    def __init__(self) -> None:
        self.seconds: list[float] = []
        """How long each was meant to last."""
        self._ends = threading.Semaphore(0)

    async def sleep(self, seconds: float) -> None:
        self.seconds.append(seconds)
        while not self._ends.acquire(blocking=False):  # noqa: ASYNC110 - the test runs in another thread
            await asyncio.sleep(0.005)

    def end_one(self) -> None:
        self._ends.release()


def replace_in_asyncio(monkeypatch: pytest.MonkeyPatch, **functions: object) -> None:
    """Replace functions of asyncio for watches only."""
    monkeypatch.setattr(history, "asyncio", SimpleNamespace(**vars(asyncio) | functions))


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> Pauses:
    pauses = Pauses()
    replace_in_asyncio(monkeypatch, sleep=pauses.sleep)
    return pauses


def version_of(etag: str | None) -> int:
    assert etag is not None
    return int(etag.strip('"'))


def test_events_follow_as_changes_are_made(web: Web) -> None:
    before = version_of(web("PUT", "/files/w/0", b"").etag)
    with watching(web, "prefix=w/") as events:
        assert next(events) == {"retry": "1000", "id": str(before)}
        web("PUT", "/files/elsewhere", b"")
        web("PUT", "/files/w/1?expires_in=60", b"12345", Client_Name="anna")
        web("DELETE", "/files/w/1")
        written, deleted = next(events), next(events)
    data: dict[str, Any] = json.loads(written.pop("data"))
    assert written == {"id": str(before + 2), "event": "write"}
    assert (data.pop("age"), data.pop("expires_in")) in [(0, 60), (0, 59), (1, 59)]
    assert data.pop("date") == json.loads(web("GET", f"/log?from={before + 2}").body)["changes"][0]["date"]
    assert data == {"version": before + 2, "what": "write", "name": "w/1", "path": "w/1", "size": 5, "client": "anna"}
    assert (deleted["id"], deleted["event"]) == (str(before + 3), "delete")


def test_a_watch_goes_on_where_it_was(web: Web) -> None:
    first, second, third = (version_of(web("PUT", "/files/again/x", b"").etag) for _ in range(3))
    for query, headers in ((f"after={first}", {}), (f"after={third}", {"Last_Event_ID": str(first)})):
        with watching(web, f"prefix=again/&{query}", **headers) as events:
            next(events)
            assert [next(events)["id"], next(events)["id"]] == [str(second), str(third)]
    assert web("GET", "/watch?after=x").status == web("GET", "/watch", Last_Event_ID="x").status == 400


def test_a_quiet_watch_moves_on(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the history could forget the last change that it has seen, and it couldn't be resumed."""
    limits = cycle((0.01, None))  # Ask for the server's progress soon, and wait for the reply however long it takes.
    replace_in_asyncio(monkeypatch, timeout=lambda _: asyncio.timeout(next(limits)))
    with watching(web, "prefix=quiet/") as events:
        next(events)
        latest = version_of(web("PUT", "/files/other", b"").etag)
        while (event := next(events))["id"] != str(latest):
            assert event[""] if "" in event else event == {": nothing new": "", "id": event["id"]}


def test_a_watch_can_skip_all_but_the_latest_changes(web: Web, pauses: Pauses) -> None:
    with watching(web, "prefix=flood/&pause=1&latest=2") as events:
        next(events)
        first = version_of(web("PUT", "/files/flood/0", b"").etag)
        assert next(events)["id"] == str(first)
        for number in range(1, 6):
            web("PUT", f"/files/flood/{number}", b"")
        pauses.end_one()
        skipped, *shown = (next(events) for _ in range(3))
    assert (skipped["event"], skipped["id"]) == ("skipped", str(first + 3))
    assert json.loads(skipped["data"])["count"] == 3
    assert [json.loads(each["data"])["name"] for each in shown] == ["flood/4", "flood/5"]


def test_with_a_pause_a_watch_sends_the_last_change_of_each_file(web: Web, pauses: Pauses) -> None:
    with watching(web, "prefix=busy/&pause=1") as events:
        next(events)
        web("PUT", "/files/busy/first", b"")
        assert json.loads(next(events)["data"])["name"] == "busy/first"
        for name, content in (("log", b"123"), ("gone", b""), ("page", b"old"), ("page", b"newer")):
            web("PUT", f"/files/busy/{name}", content)
        web("POST", "/files/busy/log?append", b"45")
        web("DELETE", "/files/busy/gone")
        pauses.end_one()
        changes = [json.loads(next(events)["data"]) for _ in range(3)]
        last = version_of(web("PUT", "/files/busy/page", b"").etag)
        pauses.end_one()
        assert next(events)["id"] == str(last), "nothing is missing after a pause"
    assert pauses.seconds[:2] == [1, 1]
    assert [(each["what"], each["name"], each["size"]) for each in changes] == [
        ("write", "busy/page", 5),
        ("write", "busy/log", 5),
        ("delete", "busy/gone", 0),
    ]


def test_a_prefix_that_ends_like_an_escape(web: Web) -> None:
    with watching(web, "prefix=percent/1%25") as events:
        web.write("percent/1 x", "percent/1%20x")
        data = json.loads(next(event for event in events if "data" in event)["data"])
    assert (data["name"], data["path"]) == ("percent/1%2520x", "percent/1%20x")


def test_resuming_from_a_version_of_another_cluster(web: Web) -> None:
    response = web("GET", "/watch", Last_Event_ID=str(10**15))
    assert response.status == 410
    assert "list the files again" in response.json["detail"]
