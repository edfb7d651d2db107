"""Histories in JSON files."""

from __future__ import annotations

import json
from random import Random
from typing import Any

import pytest

from lab.linearizability.history import Operation, Read, Refused, Write, Written
from lab.linearizability.history_json import dump_operation
from tests.project.lab.linearizability.file_histories import Shape, valid_history
from tests.support.history_files import BadHistory, load_history


def test_histories_are_read_as_they_were_written() -> None:
    history = valid_history(Random(1), Shape(operations=500, files=3, unknown=0.1, expiring=0.3))
    history.append(Operation(1, "naïve/\u2028", Write(bytes(range(256))), 1, 2, Refused()))
    lines = [*(f"{dump_operation(each)}\n" for each in history), "\n"]
    assert load_history(lines) == history
    assert all(line.count("\n") == 1 for line in lines)


def test_the_form_is_as_documented() -> None:
    line = dump_operation(Operation(3, "a", Write(b"hello"), 10, 25, Written(7)))
    assert json.loads(line) == {
        "client": 3,
        "file": "a",
        "called_us": 10,
        "returned_us": 25,
        "action": {"kind": "Write", "contents": "aGVsbG8=", "expires_us": None},
        "outcome": {"kind": "Written", "version": 7},
    }


def _line(**changes: Any) -> str:
    good = json.loads(dump_operation(Operation(3, "a", Write(b"hello"), 10, 25, Written(7))))
    return json.dumps({**good, **changes})


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("{", "Expecting property name"),
        ("7", "not an object with the members action, called_us"),
        (_line(more=1), "not an object with the members action, called_us"),
        (_line(client="3"), "client is not int"),
        (_line(client=True), "client is not int"),
        (_line(file=None), "file is not str"),
        (_line(action=None), "the kind of None is not one of Write, Cas"),
        (_line(action={"kind": "Reboot"}), "is not one of Write, Cas"),
        (_line(action={"kind": ["Read"]}), "unhashable"),
        (_line(action={"kind": "Write"}), "the fields of Write are contents, expires_us"),
        (_line(action={"kind": "Read", "more": 1}), "the fields of Read are none"),
        (_line(action={"kind": "Write", "contents": "@", "expires_us": None}), "contents is not base64"),
        (_line(action={"kind": "Write", "contents": 3, "expires_us": None}), "contents is not base64"),
        (_line(outcome=None), "returned_us and outcome must both be given"),
        (_line(returned_us=9), "returned_us, 9, is before called_us, 10"),
        (_line(outcome={"kind": "Written", "version": 1.5}), "version is not int"),
        ("[" * 100_000, "recursion"),
    ],
)
def test_other_lines_are_errors(line: str, why: str) -> None:
    good = dump_operation(Operation(1, "a", Read(), 1))
    with pytest.raises(BadHistory, match=rf"line 2: .*{why}"):
        load_history([good, line])
