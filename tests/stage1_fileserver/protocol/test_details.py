"""Attributes in front of a change, and the limits of names and numbers in long lines."""

from __future__ import annotations

import gc
import json

import pytest

from fileserver.model.answers import FilePage, VersionPage
from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.commands import Proposal, Write
from fileserver.model.files import (
    ATTRIBUTES_BYTES_MAX,
    DATE_US_MAX,
    FOLDER,
    VERSION_MAX,
    File,
    date_of,
    is_changed_since,
)
from fileserver.model.keeping.kept import (
    FOREVER,
    UNPROTECTED,
    UNRECORDED,
    Protection,
    RetentionMode,
    Version,
    VersionKind,
)
from fileserver.model.queries import Read
from fileserver.protocol.details import (
    JSON_BYTES_MAX,
    ParsedFiles,
    encode_entries,
    encode_entry,
    encode_version,
    encode_versions,
    format_date,
    parse_entries,
    parse_entry,
    parse_version,
    parse_versions,
)
from fileserver.protocol.parser import RequestParser
from tests.support.protocol.requests import attributes, parse, whys

WRITE = b"write a 1\r\nx\r\n"


def test_attributes_belong_to_the_next_change_only() -> None:
    text = "x" * (ATTRIBUTES_BYTES_MAX - 1)
    data = attributes(json.dumps({"k": text}).encode()) + WRITE + WRITE
    expected = [Proposal((Write(b"a", b"x", 0, (("k", text),)),)), Proposal((Write(b"a", b"x"),))]
    assert parse(data) == parse(*(bytes([byte]) for byte in data)) == expected


@pytest.mark.parametrize(
    ("data", "why"),
    [
        *(
            (attributes(each) + WRITE, "valid JSON")
            for each in (b"", b"{", b"[" * 9999, b"9" * 5000, "{}".encode("utf-16"))
        ),
        *((attributes(each) + WRITE, "are strings") for each in (b"[]", b'{"a": 1}', b"null")),
        *((attributes(each) + WRITE, "can't be empty") for each in (b'{"": "a"}', b'{"memcached-flags": "x"}')),
        (attributes(rb'{"a": "\ud800"}') + WRITE, "valid UTF-8"),
        (attributes(b'{"k": "%b"}' % (b"x" * ATTRIBUTES_BYTES_MAX)) + WRITE, "8193 bytes"),
        (attributes(b"{}") * 2 + WRITE, "twice"),
        (attributes(b"{}", b"5") + WRITE, "only an import"),
        (attributes(b"{}") + b"write a 1 never\r\nx\r\n", "exptime"),
        *((attributes(b"{}") + each, "must be followed") for each in (b"read a\r\n", b"append a 1\r\nx\r\n")),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_bad_attributes_refuse_their_change_with_one_reply(data: bytes, why: str) -> None:
    *refused, following = parse(data + b"read b\r\n")
    ((found, closes),) = whys(refused)
    assert why in found
    assert (closes, following) == (False, Read(b"b"))


@pytest.mark.parametrize(
    "line",
    [attributes(b"{}", b"%d" % (DATE_US_MAX + 1)), b"attributes %d\r\n" % (JSON_BYTES_MAX + 1), b"attributes\r\n"],
)
def test_no_change_follows_a_malformed_attributes_line(line: bytes) -> None:
    assert [closes for _, closes in whys(parse(line + WRITE))] == [True]


def test_attributes_alone_are_an_incomplete_request() -> None:
    parser = RequestParser()
    parser.feed(attributes(b"{}"))
    assert (parser.next_requests(9), parser.in_request) == ([], True)
    assert "must be followed" in parser.why_incomplete


def test_the_limit_applies_to_the_path() -> None:
    assert parse(b"read %b\r\n" % (b"%20" * 1024)) == [Read(b"%20" * 1024)]
    for name in (b"%20" * 1025, b"%41" * 342):
        assert whys(parse(b"read %b\r\n" % name)) == [("the path is longer than 1024 bytes", False)]


def test_numbers_may_fill_a_line() -> None:
    nines, zeros = b"9" * 8000, b"0" * 8000
    lines = [b"read a %b\r\n" % number for number in (nines, zeros, zeros + b"7")]
    assert parse(*lines) == [Read(b"a", VERSION_MAX), Read(b"a", 0), Read(b"a", 7)]
    assert [closes for _, closes in whys(parse(b"touch a %b\r\nwrite a %b\r\n" % (nines, nines)))] == [False, True]


def test_an_entry_is_one_line_by_any_definition() -> None:
    entry = encode_entry(b"%C2%85%E2%80%A8%0A", File(1, 0, 0, b"", (("k", "\u2029"),)), 0).decode()
    assert entry.splitlines() == [entry]
    assert (json.loads(entry)["path"], json.loads(entry)["attributes"]) == ("\x85\u2028\n", {"k": "\u2029"})


def test_the_date_of_a_rename_decides_conditions() -> None:
    file = File(3, 0, 0, b"", modified_us=10_500_000)
    line = encode_entry(b"a", file._replace(origin=Origin(renamed_us=20_000_000).packed), 0)
    details = parse_entry(line)
    renamed_us = details.renamed_us_of(file)
    changed = [seconds for seconds in (9, 10, 11, 19, 20) if is_changed_since(seconds, file.modified_us, renamed_us)]
    assert changed == [9, 11, 19]
    assert is_changed_since(21, file.modified_us, details.renamed_us_of(file._replace(version=2)))
    with pytest.raises(ValueError, match="not the description of a file"):
        parse_entry(line.replace(b'"renamed":', b'"renamed": 5, "other":'))


def test_a_date_and_its_text_agree():
    for date_us in (1, 1_790_000_000_000_000, 1_790_000_000_123_456, 2**63):
        assert date_of(date_us).isoformat(timespec="microseconds").replace("+00:00", "Z") == format_date(date_us)
    assert date_of(0) is format_date(0) is None


def test_the_current_version_survives_a_round_trip() -> None:
    version = Version(b"a", VersionKind.CURRENT, File(3, 0, 0, b""), 3, is_latest=True)
    assert parse_version(encode_version(version, 0)) == version


@pytest.mark.parametrize(("ttl_seconds", "shown"), [(UNRECORDED, None), (FOREVER, 0), (7, 7)])
def test_a_recorded_ttl_survives_a_round_trip(ttl_seconds: int, shown: int | None) -> None:
    version = Version(b"a", VersionKind.KEPT, File(3, 0, 0, b""), 3, ttl_seconds=ttl_seconds)
    line = encode_version(version, 0)
    assert json.loads(line).get("ttl") == shown
    assert parse_version(line) == version


@pytest.mark.parametrize("protection", [Protection(RetentionMode.COMPLIANCE, 9), UNPROTECTED._replace(is_held=True)])
def test_a_page_of_protected_versions_survives_a_round_trip(protection: Protection) -> None:
    version = Version(b"a", VersionKind.KEPT, File(3, 0, 0, b""), 2, since_us=7, protection=protection)
    lines = encode_versions(VersionPage([version, version], 0))
    parsed = parse_versions(lines.removesuffix(b"\n")).versions
    assert [each._replace(fate=version.fate) for each in parsed] == [version, version]


@pytest.mark.parametrize("parse_lines", [parse_version, parse_versions])
def test_a_version_needs_its_keys(parse_lines) -> None:
    with pytest.raises(ValueError, match="not the description of a version"):
        parse_lines(b'{"name": "a"}')


def test_an_age_of_zero_is_not_taken_for_an_unknown_age() -> None:
    version = Version(b"a", VersionKind.RECENT, File(3, 0, 0, b""), 3, clock_us=5)
    assert parse_version(encode_version(version, 5)) == version._replace(clock_us=-1)


def test_a_deletion_says_that_it_was_a_rename() -> None:
    version = Version(b"a", VersionKind.TOMBSTONE, File(3, 0, 0, b""), 3, is_moved=True)
    assert parse_version(encode_version(version, 0)) == version


def test_the_files_of_a_parsed_page_act_like_a_list() -> None:
    files = [(b"a", File(3, 0, 5, b"", (("k", "v"),), 7)), (b"b/", FOLDER), (b"c", File(4, 0, 0, b""))]
    parsed = parse_entries(encode_entries(FilePage(files, 0)).rstrip()).files
    assert len(parsed) == 3
    assert [file.size for _, file in parsed] == [5, 0, 0]
    assert (parsed, parsed[-1], parsed[1:]) == (files, files[-1], files[1:])
    assert parsed != files[1:]
    assert repr(parsed) == repr(files)


def test_the_garbage_collector_ignores_parsed_files() -> None:
    parsed = parse_entries(encode_entry(b"a", File(3, 0, 5, b""), 0)).files
    assert isinstance(parsed, ParsedFiles)
    gc.collect()
    gc.collect()  # Each collection may untrack only one level of nested tuples.
    assert not any(map(gc.is_tracked, parsed.stored))
