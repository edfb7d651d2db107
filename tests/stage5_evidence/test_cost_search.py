"""The search for costs notices loops that nobody has told it about, and its recipes reproduce them."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from itertools import count
from typing import Final

import pytest
from click.testing import CliRunner

from fileserver.protocol.grammar import GRAMMAR
from fileserver.server.service.queries.reader import Reader
from fileserver.store.commands.changes import Changes
from fileserver.store.queries.due import Due
from fileserver.store.store import Store
from tests.stage5_evidence.fuzzing.cli import main
from tests.stage5_evidence.fuzzing.costs import checks, gateway, meter
from tests.stage5_evidence.fuzzing.costs.recipes import Recipe
from tests.stage5_evidence.fuzzing.costs.search import Search, Steps
from tests.stage5_evidence.fuzzing.costs.subject import Subject
from tests.stage5_evidence.fuzzing.costs.vocabulary import SETUPS, WEB_REQUESTS


def stalls() -> list[checks.Finding]:
    search = Search(1, [GRAMMAR[word] for word in (b"copy", b"touch", b"read")], SETUPS[1:2], ())
    return [each for each in search.run(lambda: search.states_count == 2) if each.kind == "stall"]


def planted_loop(store: Store) -> None:
    for _name in store.table.files:
        for _ in range(100):
            pass


def test_without_a_planted_loop_nothing_stalls() -> None:
    assert not stalls()


@pytest.mark.parametrize(
    ("owner", "method", "step"), [(Changes, "update", "touch"), (Reader, "read", "read"), (Due, "commands", "idle")]
)
def test_a_planted_loop_is_found(monkeypatch: pytest.MonkeyPatch, owner: type, method: str, step: str) -> None:
    original, upgrade, latest = getattr(owner, method), Store.upgrade, {}

    def note_store(store: Store, version: int) -> None:
        latest["store"] = store
        upgrade(store, version)

    def with_loop(*arguments: object) -> object:
        planted_loop(latest["store"])
        return original(*arguments)

    monkeypatch.setattr(Store, "upgrade", note_store)
    monkeypatch.setattr(owner, method, with_loop)
    finding, *others = stalls()
    assert [each.recipe.steps[-1] for each in others] == ["month"] * (step == "idle"), "both let the pruner search"
    assert step in finding.recipe.steps[-1]
    assert "planted_loop" in finding.text
    recipe = Recipe.parse(str(finding.recipe))
    assert checks.check_turns(recipe, checks.work_of(recipe)) == [finding]


def test_each_request_of_the_gateway_is_executed() -> None:
    """A misspelt request would be refused, and so look cheap."""
    refused = []
    for request in WEB_REQUESTS:
        subject = Subject(2, (*SETUPS[-1][:-1], "N* write d/{n} <1>", "write d/0 <1>"))
        subject.run(request)
        refused += [request] * subject.is_refused
    assert refused == [
        "s3 GET /d?lifecycle",  # The state has none of these four things, and the bucket isn't empty.
        "s3 GET /d?policy",
        "s3 GET /d/0?uploadId=u1&max-parts=1",
        "s3 HEAD /d/missing",
        "s3 DELETE /d",
    ]


def test_growth_behind_the_gateway_is_found() -> None:
    """A folder's size is the sum over its files, whereas the first page of a listing needs no others."""
    sizes, page = "http GET /sizes?prefix=d/", "s3 GET /d?list-type=2&max-keys=1"
    search = Search(1, [GRAMMAR[b"copy"]], SETUPS[:1], (sizes, page))
    findings = [*search.run(lambda: search.states_count == 1)]
    assert [(each.kind, each.recipe.steps[-1]) for each in findings if "GET" in each.recipe.steps[-1]] == [
        ("growth", sizes)
    ]


@pytest.mark.parametrize(
    "text",
    [
        "N=2600; N* lifecycle b{n}/ <rules>; s3 GET /",
        "N=10000; keep 1 0 0; write d/0 <1>; N* write d/{n} <1>; http POST /revert?prefix=d/&at=1",
        "N=10000; keep 1 0 0; write d/0 <1>; N* write d/{n} <1>; http POST /undo?prefix=d/&since=2",
    ],
    ids=["lifecycle rules", "folder revert", "undo"],
)
def test_what_the_search_once_found_does_not_stall_the_gateway(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.setattr(meter, "EXPERIMENT_SECONDS", 60)  # Only lines count here, however slow the machine is.
    recipe = Recipe.parse(text)
    assert not checks.check_turns(recipe, checks.work_of(recipe))


@pytest.mark.parametrize(
    ("recipe", "status", "text"),
    [
        ("N=40; N* write d/{n} <1>; stat d/1", 0, "nothing wrong"),
        ("list", 2, "such as"),
        ("N=1; tag <x>", 2, "<x>"),
        ("N=40; N* write d/{n} <1>; s3 POST /d?delete <objects:1>", 0, "nothing wrong"),
        ("N=1; s3 GET", 2, "a method and a target"),
        ("crowd; s3 PUT /d/0 <x:1>", 2, "<x:1>"),
    ],
)
def test_a_recipe_runs_from_the_command_line(recipe: str, status: int, text: str) -> None:
    result = CliRunner().invoke(main, ["costs", "--recipe", recipe])
    assert result.exit_code == status
    assert text in result.output


@pytest.mark.parametrize(("limit", "unit"), [("EXPERIMENT_SECONDS", " s"), ("EXPERIMENT_BYTES", " MiB")])
def test_an_experiment_ends_at_its_limit(monkeypatch: pytest.MonkeyPatch, limit: str, unit: str) -> None:
    monkeypatch.setattr(meter, limit, -(1 << 30))
    with pytest.raises(meter.TooCostly, match=unit):
        checks.work_of(Recipe.parse("N=50000; N* write d/{n} <1>; list"))


def test_a_task_that_never_wakes_up_does_not_hang_the_search(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gateway, "CLOSING_SECONDS", 0.1)
    tasks = []

    async def ignore_cancellation() -> None:
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await asyncio.Event().wait()

    def cut_off(turn: Callable[[], object]) -> None:
        is_first = not tasks
        if is_first:
            tasks.append(asyncio.create_task(ignore_cancellation()))
        turn()
        if is_first:
            raise meter.TooCostly

    with pytest.raises(meter.TooCostly), closing(gateway.Gateway(b"", lambda: 0, cut_off)) as interrupted:
        interrupted.open("http")
    assert not tasks.pop().done()
    del interrupted
    gc.collect()  # asyncio logs the abandoned task when it is collected, which mustn't happen during another test.


PROPORTIONAL: Final = {
    "versions",
    "all-versions",
    "net-versions",
    "instant",
    "past",
    "revert-all",
    "preview-keep",
    "preview-undo",
    "plan-undo",
    "changes",
    "object-lock",
}
"""Requests that scan the history, the files or the rules without an index, as docs/development/evidence.md explains."""


@pytest.mark.slow
@pytest.mark.timeout(280)
@pytest.mark.parametrize(
    ("words", "setups", "states_count"),
    [((b"write",), SETUPS, 9), ((b"append", b"upload-begin", b"keep", b"mark-deleted"), SETUPS[1:2], 5)],
    ids=["each setup", "other tables"],
)
def test_a_short_search_finds_nothing_new(words: tuple[bytes, ...], setups: Sequence[Steps], states_count: int) -> None:
    """Try the whole grammar in the states that these commands build."""
    search = Search(1, (dict.fromkeys(words) | GRAMMAR).values(), setups, ())
    for finding in search.run(lambda: search.states_count == states_count):
        assert finding.kind == "growth", str(finding)
        # One large change displaces many small ones, in slices.
        is_eviction = " in LineageTable." in finding.text or " in _empty_oldest_slot" in finding.text
        assert is_eviction or finding.recipe.steps[-1].split()[0] in PROPORTIONAL, str(finding)
    assert search.states_count == states_count
    assert search.longest_turn()


@pytest.mark.slow
def test_the_search_gets_past_its_first_stage_if_a_command_has_no_fields() -> None:
    search = Search(1, [GRAMMAR[word] for word in (b"copy", b"revoke-invitations")], SETUPS[1:2], ())
    turns = count()
    assert not [each for each in search.run(lambda: next(turns) > 30) if each.kind == "stall"]
    assert search.states_count


@pytest.mark.parametrize(
    ("kind", "recipe", "status"),
    [
        ("growth", "N=9; N* write d/{n} <1>; set-quota 1 1 d/", 0),
        ("stall", "N=9; N* write d/{n} <1>; set-quota 1 1 d/", 1),
        ("growth", "N=9; N* patch d/0 {n} <1>; copy d/0 e/0", 0),
        ("growth", "N=9; N* write d/{n} <1>; copy d/0 e/0", 1),
        ("stall", "N=9; N* lifecycle d/{n} <rules>; s3 GET /", 0),
        ("stall", "N=9; N* lifecycle d/{n} <rules>; s3 GET /d/0", 1),
    ],
)
def test_the_search_fails_only_on_new_costs(monkeypatch, kind, recipe, status):
    finding = checks.Finding(kind, "many lines", Recipe.parse(recipe))
    monkeypatch.setattr(Search, "run", lambda *_: [finding])
    result = CliRunner().invoke(main, ["costs", "--inputs", "1"])
    assert result.exit_code == status
    assert recipe in result.output
