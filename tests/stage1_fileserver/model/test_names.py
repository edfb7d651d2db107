"""Each path has one name, and each name one path."""

from __future__ import annotations

import sys
from urllib.parse import quote

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fileserver.model.files import PATH_BYTES_MAX
from fileserver.model.names import is_forbidden, is_too_long, name_of, path_of, path_ranges, stem_of, stored_name
from tests.support.effort import examples

pytestmark = pytest.mark.full

ALLOWED = [*"%%%/aé!0258AC", "25", "20", "%25", "%20", "%0a", "%7F", "%C2", "%85", "%A0", "%A1", "%E2%80", "%E3%80%80"]
FORBIDDEN = [*" \0\n\x7f\x85\xa0\u1680\u2028\u205f\u3000"]
names = st.lists(st.sampled_from(ALLOWED), max_size=8).map("".join).map(str.encode)
paths = (st.lists(st.sampled_from(ALLOWED + FORBIDDEN), max_size=8).map("".join) | st.text()).map(str.encode)


@pytest.mark.parametrize(
    ("path", "name"),
    [(b"a b", b"a%20b"), (b"a%20b", b"a%2520b"), (b"a%2520b", b"a%252520b"), (b"100%",) * 2, (b"a%41",) * 2],
)
def test_only_an_ambiguous_percent_sign_is_escaped(path: bytes, name: bytes) -> None:
    assert (name_of(path), path_of(name)) == (name, path)


@given(paths)
@settings(max_examples=examples(500))
def test_a_path_survives_escaping(path: bytes) -> None:
    name = name_of(path)
    assert path_of(name) == path
    assert not any(map(is_forbidden, name.decode()))
    assert stored_name(name) == name
    assert name_of(path + b"/" + path) == name + b"/" + name


@given(names)
@settings(max_examples=examples(500))
def test_every_name_belongs_to_a_path(name: bytes) -> None:
    assert name_of(path_of(name)) == name


def test_exactly_the_forbidden_characters_have_escapes() -> None:
    for character in map(chr, range(0x3100)):
        encoded, escape = character.encode(), quote(character, safe="").encode()
        if is_forbidden(character):
            assert (name_of(encoded), path_of(escape)) == (escape, encoded)
            assert any(start <= encoded < end for start, end in path_ranges(b"%"))
        else:
            assert (name_of(encoded), path_of(escape)) == (encoded, escape)
    assert not any(map(str.isspace, map(chr, range(0x3100, sys.maxunicode + 1))))


@given(paths, paths)
@settings(max_examples=examples(300))
def test_a_stem_selects_the_same_files_in_both_forms(path: bytes, other: bytes) -> None:
    name = name_of(path)
    for end in range(len(name) + 1):
        stem = stem_of(name[:end])
        assert name[:end].startswith(stem)
        assert any(start <= path < stop for start, stop in path_ranges(name[:end]))
        if stem.isascii():
            for each in (path, other, path_of(stem) + other):
                assert name_of(each).startswith(stem) == each.startswith(path_of(stem))


@pytest.mark.parametrize("character", [b"a", b" ", b"%"])
def test_the_limit_applies_to_the_path(character: bytes) -> None:
    assert not is_too_long(name_of(character * PATH_BYTES_MAX))
    assert is_too_long(name_of(character * (PATH_BYTES_MAX + 1)))
