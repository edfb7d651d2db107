"""Fates in the line protocol: who learns them, what released clients get, and the dates in refusals."""

from __future__ import annotations

import json

import pytest

from fileserver.model.errors import Reason
from fileserver.model.keeping.kept import NO_FATE
from fileserver.protocol.details import encode_whole_fate, fate_as_json, parse_entries, parse_entry
from fileserver.protocol.error_parser import parse_error
from fileserver.protocol.requests import ASK_FOR_CODES
from tests.support.protocol.replies import content_of
from tests.support.protocol.sessions import FUTURE_US, OK, ask
from tests.support.protocol.sessions import anna as anna  # noqa: PLC0414 - a fixture
from tests.support.protocol.sessions import events as events  # noqa: PLC0414 - a fixture
from tests.support.protocol.sessions import root as root  # noqa: PLC0414 - a fixture

pytestmark = pytest.mark.covered


FUTURE = "2128-06-11T08:53:20.000000Z"


def retain(root, name):
    ask(root, b"keep 1 0 0 conf/")
    assert ask(root, b"object-lock conf/ 0 0") == OK
    version = int(ask(root, b"write %b 1\r\nx\r\n" % name).split()[1])
    assert ask(root, b"retain %b %d 2 %d" % (name, version, FUTURE_US)) == OK
    return version


def test_a_reader_gets_the_fields_that_are_set(root, anna):
    version = retain(root, b"conf/a")
    listings = b"dir conf/a", b"fate-page 1 0 conf/a conf/a", b"past %d 1 0 conf/a conf/a" % version
    requests = b"info conf/a", b"versions conf/a 1", *listings
    for request in requests:
        entry = json.loads(content_of(ask(anna, request)))
        assert entry["protected_until"] == FUTURE
        assert "legal_hold" not in entry  # Released clients would take it for a hold, whatever its value.
    assert ask(root, b"legal-hold conf/a %d 1" % version) == OK
    for request in (*requests, b"version conf/a *", b"all-versions 1 0 0 conf/a 99 conf/a"):
        assert ask(anna, request).count(b'"legal_hold": true') == 1


def test_a_listing_round_trips_its_fates(root):
    retain(root, b"conf/a")
    page = parse_entries(content_of(ask(root, b"dir conf/")).rstrip(b"\n"))
    assert [*page.fates] == [b"conf/a"]
    assert fate_as_json(page.fates[b"conf/a"])["protected_until"] == FUTURE
    for fate in (page.fates[b"conf/a"], NO_FATE):
        assert json.loads(f"{{{encode_whole_fate(fate)}}}") == fate_as_json(fate)


@pytest.mark.parametrize("fault", [b'"protected_until": 5', b'"protected_until": "soon"', b'"legal_hold": [1]'])
def test_a_malformed_fate_is_refused(root, fault):
    line = content_of(ask(root, b"info conf/a")).replace(b'"size"', fault + b', "size"')
    for parse in (parse_entry, parse_entries):
        with pytest.raises(ValueError, match=r"description of a file|isoformat"):
            parse(line)


def test_a_line_of_a_listing_describes_one_file(root):
    line = content_of(ask(root, b"info conf/a"))
    with pytest.raises(ValueError, match="one file"):
        parse_entries(b"%b, %b" % (line, line))


def test_the_listings_of_s3_mounts_and_transfers_do_without_fates(root):
    retain(root, b"conf/a")
    for request in (b"info-page 9 conf/ conf/", b"dir-page 9 conf/ conf/", b"all-versions 9"):
        reply = ask(root, request)
        assert b"conf/a" in reply
        assert b"protected_until" not in reply


@pytest.mark.parametrize("name", [b"conf/a", b"conf/" + b"long" * 200], ids=["short", "abbreviated"])
def test_a_refusal_names_the_date_and_keeps_its_reason(root, name):
    version = retain(root, name)
    ask(root, b"delete " + name)
    for request in (b"purge * 1 conf/", b"purge %d 0 %b" % (version, name), b"delete-version %b %d" % (name, version)):
        error = parse_error(ask(root, ASK_FOR_CODES + request).rstrip())
        assert error.reason is Reason.PROTECTED
        assert f", which must stay until {FUTURE}, is protected by" in error.message
    ask(root, b"legal-hold %b %d 1" % (name, version))
    assert f"until {FUTURE} and has a legal hold, is".encode() in ask(root, b"purge * 1 conf/")
    assert ask(root, b"delete missing\r\ncas a x").startswith(b"ERR_FILE_NOT_FOUND\r\n")


@pytest.mark.parametrize(
    ("is_held", "remedy"),
    [(True, "--key KEY --version-id ID --legal-hold Status=OFF"), (False, "wait until that ends")],
)
def test_a_refusal_advises_the_narrowest_remedy_first_and_names_the_cost_of_unlocking(root, is_held, remedy):
    version = retain(root, b"conf/a")
    ask(root, b"legal-hold conf/a %d %d" % (version, is_held))
    ask(root, b"delete conf/a")
    shown = parse_error(ask(root, ASK_FOR_CODES + b"purge %d 0 conf/a" % version).rstrip()).message
    first, _, cost = shown.partition("--unlock")
    assert first.startswith(f"version {version} of conf/a, which must stay until {FUTURE}")
    assert remedy in first
    assert ("release" in first) is is_held
    assert "all protection under the prefix" in cost
    assert "removed for good" in cost


def test_a_refusal_for_a_current_version_names_the_earliest_date(root):
    ask(root, b"lock-rule 1000000000 conf/")
    assert b"conf/a, which must stay at least until " in ask(root, b"delete-version conf/a 2")
