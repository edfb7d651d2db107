"""The stored form of a record follows from its declaration, and reading it is strict."""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum
from typing import Annotated, NamedTuple

import attrs
import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.fingerprints import fingerprint_of
from fileserver.model.schema import (
    INT64_MAX,
    ClockUs,
    Derived,
    Schema,
    Since,
    UnknownField,
    encode_json_word,
    from_json,
    schema_of,
    to_json,
)


class Colour(IntEnum):
    RED = 0
    BLUE = 1


class Timer(NamedTuple):
    due_us: ClockUs = 0
    label: Annotated[str, Since(9)] = ""


@attrs.frozen
class Pet:
    name: bytes
    age: int = 0
    floor: int = -1
    is_tame: bool = True
    colour: Colour = Colour.RED
    tricks: tuple[tuple[bytes, int], ...] = ()
    notes: Mapping[str, str] = attrs.Factory(dict)
    meal: Timer = attrs.Factory(Timer)
    walks: tuple[tuple[int, Timer], ...] = ()
    by_place: Mapping[str, Timer] = attrs.Factory(dict)
    born_us: Annotated[ClockUs, Since(8)] = 0
    weight: Derived[int] = 0


@attrs.frozen
class OlderPet:
    name: bytes
    age: int = 0


NUMBERS = st.integers(0, INT64_MAX)
TIMERS = st.builds(Timer, st.integers(-INT64_MAX, INT64_MAX), st.text())
PETS = st.builds(
    Pet,
    name=st.binary(),
    age=NUMBERS,
    floor=st.integers(-1, 5),
    is_tame=st.booleans(),
    colour=st.sampled_from(Colour),
    tricks=st.lists(st.tuples(st.binary(), NUMBERS)).map(tuple),
    notes=st.dictionaries(st.text(), st.text()),
    meal=TIMERS,
    walks=st.lists(st.tuples(NUMBERS, TIMERS)).map(tuple),
)


@given(PETS)
def test_a_record_survives_json_and_cbor(pet):
    values = schema_of(Pet).to_map(pet, 9)
    word = encode_json_word(values)
    assert word.split() == [word]
    assert word.isascii()
    assert from_json(Pet, word, 9) == pet
    assert schema_of(Pet).from_map(cbor2.loads(cbor2.dumps(values)), 9) == pet


def test_a_new_field_changes_neither_the_encoding_nor_the_fingerprint_of_old_records():
    assert to_json(Pet(b"rex", 3, weight=40)) == to_json(OlderPet(b"rex", 3)) == b'{"name":"rex","age":3}'
    assert fingerprint_of(Pet(b"rex", 3)) == fingerprint_of(OlderPet(b"rex", 3))
    assert fingerprint_of(Pet(b"rex", 3, born_us=1)) != fingerprint_of(Pet(b"rex", 3))


def test_the_order_of_a_mapping_does_not_matter():
    assert to_json(Pet(b"", notes={"a": "", "b": ""})) == to_json(Pet(b"", notes={"b": "", "a": ""}))


def test_an_unknown_field_is_refused():
    with pytest.raises(UnknownField, match="a stored OlderPet has the unknown field 'born_us'"):
        from_json(OlderPet, to_json(Pet(b"rex", born_us=5)))


def test_a_cluster_version_has_only_its_own_fields():
    pet = Pet(b"rex", meal=Timer(1, "lunch"), born_us=5)
    assert from_json(Pet, to_json(pet, 7), 7) == Pet(b"rex", meal=Timer(1))
    assert from_json(Pet, to_json(pet, 8), 8) == Pet(b"rex", meal=Timer(1), born_us=5)
    with pytest.raises(UnknownField, match="label"):
        from_json(Pet, to_json(pet, 9), 8)


@pytest.mark.parametrize(
    ("release", "remedy"),
    [("1.4.0", "it needs release 1.4.0 or later"), ("0.9.0", "it needs release 0.9.0 or later, in a newer build")],
)
def test_the_complaint_names_the_release(release, remedy):
    assert UnknownField("unknown").needing(release).startswith(f"unknown: {remedy}")


@pytest.mark.parametrize(
    "fields",
    [
        *(b'"age":-1', b'"age":%d' % 2**63, b'"age":true', b'"age":1.0', b'"age":"1"', b'"floor":-2', b'"is_tame":1'),
        *(b'"colour":2', b'"colour":false', b'"tricks":{}', b'"tricks":[["a"]]', b'"tricks":[["a",1,2]]'),
        *(b'"tricks":["ab"]', b'"notes":[]', b'"notes":{"a":1}', b'"meal":[1]', b'"name":1', b'"name":"\\ud800"'),
        b'"age":' + b"[" * 100_000,
    ],
    ids=lambda fields: fields[:20].decode(),
)
def test_a_wrong_value_is_malformed_and_not_unknown(fields):
    with pytest.raises(ValueError) as caught:  # noqa: PT011 - the type is what matters
        from_json(Pet, b'{"name":"rex",%b}' % fields)
    assert not isinstance(caught.value, UnknownField)


def test_a_missing_field_is_refused_unless_the_caller_has_it():
    with pytest.raises(ValueError, match="lacks a field"):
        from_json(Pet, b'{"age":1}')
    assert Schema(Pet, without=["name"]).from_map({"age": 1}, name=b"rex") == Pet(b"rex", 1)


def test_only_the_times_that_are_set_follow_the_clock():
    pet = Pet(b"rex", 7, meal=Timer(10), walks=((3, Timer(20)), (4, Timer())), by_place={"a": Timer(30)}, born_us=40)
    expected = Pet(
        b"rex", 7, meal=Timer(5), walks=((3, Timer(15)), (4, Timer())), by_place={"a": Timer(25)}, born_us=35
    )
    assert schema_of(Pet).shift_clock(pet, -5) == expected


@pytest.mark.parametrize(("due_us", "offset_us", "expected"), [(5, -5, -1), (INT64_MAX, 9, INT64_MAX), (3, -9, -6)])
def test_a_time_stays_set_and_in_range(due_us, offset_us, expected):
    assert schema_of(Timer).shift_clock(Timer(due_us), offset_us) == Timer(expected)


def test_an_unsupported_type_is_named():
    class Odd(NamedTuple):
        share: float

    with pytest.raises(TypeError, match="float"):
        to_json(Odd(0.5))
