"""What the model's types compute themselves."""

from __future__ import annotations

import gc
from concurrent.futures import ThreadPoolExecutor
from types import ModuleType
from typing import get_args

import pytest

from fileserver.model import admin, answers, queries
from fileserver.model.commands import Aborted, Delete, Flush, Proposal, Write, command
from fileserver.model.errors import NOT_FOUND, Invalid, NotApplied, Reason, invalid
from fileserver.model.files import File
from fileserver.model.names import stored_name
from fileserver.model.s3.buckets import BucketSettings
from fileserver.model.values import value


def test_messages_contain_their_details() -> None:
    assert invalid("braces {} stay").message == "braces {} stay"
    assert Invalid(Reason.RATE_LIMIT, ("anna", 5)).message == "anna may send 5 requests per second to each server"
    assert NotApplied(Reason.NO_LEADER).message == "no leader is known"
    assert NotApplied(Reason.NO_LEADER, waited_seconds=1.5).message == "no leader is known (waited 1.5 s)"


@pytest.mark.parametrize(("deadline_us", "seconds"), [(0, 0), (4, 1), (5, 1), (1_000_005, 1), (1_000_006, 2)])
def test_the_exptime_is_rounded_up_and_0_only_without_a_deadline(deadline_us: int, seconds: int) -> None:
    assert File(1, deadline_us, 0, b"").exptime(5) == seconds


def test_the_content_of_a_proposal_is_that_of_all_its_commands() -> None:
    assert Proposal((Write(b"a", b"1"), Delete(b"b"), Write(b"c", (b"23", b"4")))).content_bytes == 4


def test_an_aborted_transaction_names_its_file_if_it_can() -> None:
    commands = Flush(), Delete(b"b")
    assert [Aborted(NOT_FOUND, position).name_among(commands) for position in range(3)] == [b"", b"b", b""]


@pytest.mark.parametrize(
    ("module", "union"),
    [(admin, admin.AdminRequest), (queries, queries.Query), (answers, answers.Answer | answers.StreamItem)],
)
def test_every_type_is_in_the_union_that_mypy_checks(module: ModuleType, union: object) -> None:
    declared = {each for each in vars(module).values() if isinstance(each, type) and each.__module__ == module.__name__}
    assert declared == set(get_args(union)) - {BucketSettings}  # The store and the answers share this type.


def test_a_tag_belongs_to_one_command() -> None:
    with pytest.raises(AssertionError, match="the tag 1 is taken"):
        command(1, "again")(type("Again", (), {}))


@pytest.mark.parametrize(
    ("name", "stored"),
    [
        (b"100%", b"100%"),
        (b"my file", b"my%20file"),
        ("é\u3000".encode(), "é%E3%80%80".encode()),
        (b"\xff\0", b"%FF%00"),
    ],
)
def test_characters_that_names_cannot_contain_are_escaped(name: bytes, stored: bytes) -> None:
    assert stored_name(name) == stored


def test_threads_may_use_a_type_for_the_first_time_together():
    """Let a second thread complete the type while attrs, in the first, is reading the class's members."""

    class Intruder:
        is_armed = False

        @property
        def __class__(self):
            if self.is_armed:
                self.is_armed = False
                with ThreadPoolExecutor() as pool:
                    pool.submit(Point, 2).result()
            return Intruder

    @value
    class Point:
        x: int
        intruder = Intruder()

    Point.intruder.is_armed = True
    assert Point(1).x == 1
    assert not Point.intruder.is_armed


def test_a_type_without_fields_survives_a_collection_during_its_first_use():
    class Collecting(type):
        def __setattr__(cls, name, member):
            if name == "__repr__":
                gc.collect()
            super().__setattr__(name, member)

    class Base(metaclass=Collecting):
        __slots__ = ()

    @value
    class Empty(Base):
        pass

    assert repr(Empty()) == "Empty()"
