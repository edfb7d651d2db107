"""Kept versions, earlier states and rules over HTTP."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone
from email.utils import parsedate_to_datetime
from urllib.parse import quote

import pytest

from fileserver.client import Client
from fileserver.client.selection.exclusions import Exclusions
from fileserver.client.session import run
from fileserver.model.commands import Proposal, SetLease, SetLocks
from fileserver.model.errors import Reason
from fileserver.model.keeping.kept import PURGED_AT_ONCE
from tests.support.gateway import Web


@pytest.fixture
def folder(web: Web, request: pytest.FixtureRequest) -> str:
    """An empty folder with a rule."""
    prefix = f"kept/{request.node.name}/"
    assert web("PUT", f"/rules?prefix={prefix}").status == 204
    return prefix


def put(web: Web, path: str, content: bytes = b"", **headers: str) -> int:
    return int(web("PUT", f"/files/{quote(path)}", content, **headers).etag.strip('"'))


def test_a_kept_version_has_its_own_type_length_and_date(web: Web, folder: str) -> None:
    content, url = b"%PDF" + bytes(2_500_000), f"/files/{folder}a"
    old = put(web, f"{folder}a", content, Content_Type="application/pdf", Client_Name="anna")
    new = put(web, f"{folder}a", b"{}", Content_Type="application/json", Expires_In="1000")
    current, kept = web("GET", f"/versions/{folder}a").json["versions"]
    assert (current["version"], current["latest"], current["expires_in"] > 900) == (new, True, True)
    assert (kept["version"], kept["client"], kept["kept"], kept["size"]) == (old, "anna", True, len(content))
    for query in (f"version={old}", f"at={old}", f"at={kept['modified']}"):
        for method in ("GET", "HEAD"):
            answer = web(method, f"{url}?{query}")
            assert (answer.etag, answer.headers["content-type"]) == (f'"{old}"', "application/pdf")
            assert answer.body == (content if method == "GET" else b"")
            date = parsedate_to_datetime(answer.headers["last-modified"])
            assert date == datetime.fromisoformat(kept["modified"]).replace(microsecond=0)
        assert web("GET", f"{url}?{query}", Range="bytes=1-3").body == b"PDF"

    assert web("POST", f"/revert/{folder}a?version={old}", If_Match=f'"{old}"').status == 412
    reverted = web("POST", f"/revert/{folder}a?version={old}", If_Match=f'"{new}"')
    answer = web("GET", url)
    assert (answer.etag, answer.headers["content-type"], answer.body) == (reverted.etag, "application/pdf", content)


def test_a_file_at_an_instant(web: Web, folder: str) -> None:
    earlier, version, url = put(web, f"{folder}other"), put(web, f"{folder}a", b"one"), f"/files/{folder}a"
    date = web("GET", f"/versions/{folder}a").json["versions"][0]["modified"]
    web("DELETE", url)
    local = datetime.fromisoformat(date).astimezone(timezone(timedelta(hours=2))).isoformat()
    for at in (date, quote(local), local):  # People forget to encode the plus sign.
        answer = web("GET", f"{url}?at={at}")
        assert (answer.body, answer.headers["at-version"], answer.headers["at-date"]) == (b"one", str(version), date)
    for query in (f"at={earlier}", "at=9999-01-01T00:00:00Z", f"at={10**15}", f"at={version}&version={earlier}"):
        assert web("GET", f"{url}?{query}").status == 404, query
    for at in ("", "2h", "2026-05-04T09:00:00", "2026-13-04T09:00:00Z", "-1"):
        assert "with a time zone" in web("GET", f"{url}?at={at}").json["detail"]


def test_a_folder_at_an_instant_in_pages(web: Web, folder: str) -> None:
    *_, version = [put(web, folder + name) for name in ("a", "b c", "sub/1", "sub/2", "z")]
    web("DELETE", f"/files?prefix={folder}")
    put(web, f"{folder}new")
    url, found, after = f"/files?prefix={folder}&at={version}&delimiter=/&limit=1", [], ""
    while after is not None:
        page = web("GET", f"{url}&after={quote(after)}").json
        assert page["at"]["version"] == version
        found += [*(file["path"] for file in page["files"]), *page["folders"]]
        after = page["next"]
    assert found == [folder + name for name in ("a", "b c", "sub/", "z")]
    assert len(web("GET", f"/files?prefix={folder}&at={page['at']['date']}").json["files"]) == 5
    assert web("GET", f"/files?prefix={folder}&at={version}&format=zip").status == 400, "it would show the present"


def test_an_unknown_state_says_from_when_on_it_is_known(web: Web, folder: str) -> None:
    since = web("GET", f"/rules?prefix={folder}").json["rules"][0]["known_since"]
    put(web, f"{folder}a")
    for method, url in (("GET", "/files?prefix={}&"), ("GET", "/files/{}a?"), ("POST", "/revert?prefix={}&")):
        answer = web(method, url.format(folder) + "at=1960-01-01T00:00:00Z")
        assert (answer.status, answer.json["known_since"]) == (410, since)
        assert f"version {since['version']} on" in answer.json["detail"]
        assert "no rule" not in answer.json["detail"]
        assert "no rule" in web(method, url.format("unruled/") + "at=0").json["detail"]
    assert web.paths(folder) == ["a"]


def test_versions_and_deleted_files_in_pages(web: Web, folder: str) -> None:
    versions = [put(web, f"{folder}a", b"%d" % number) for number in range(3)]
    web.write(f"{folder}b c", f"{folder}sub/d", f"{folder}there")
    for name in ("a", "b%20c", "sub/d"):
        web("DELETE", f"/files/{folder}{name}", Client_Name="ben")
    first = web("GET", f"/versions/?name={folder}a&limit=2").json
    second = web("GET", f"/versions/{folder}a?limit=2&before={first['next']}").json
    deletion, *others = first["versions"] + second["versions"]
    assert (deletion["deleted"], deletion["client"], second["next"]) == (True, "ben", None)
    assert [each["version"] for each in others] == versions[::-1]
    assert web("GET", f"/versions/{folder}never").json == {"versions": [], "next": None}

    first = web("GET", f"/deleted?prefix={folder}&limit=2").json
    second = web("GET", f"/deleted?prefix={folder}&limit=2&after={quote(first['next'])}").json
    assert [each["path"] for each in first["files"] + second["files"]] == [folder + it for it in ("a", "b c", "sub/d")]
    assert (first["files"][0]["version"], second["next"]) == (versions[-1], None)
    assert web("POST", f"/revert/{folder}a?version={deletion['version']}").status == 404
    assert web("POST", f"/revert/{folder}a?version={versions[0]}", If_None_Match="*").status == 204
    assert web("GET", f"/files/{folder}a").body == b"0"
    assert len(web("GET", f"/deleted?prefix={folder}").json["files"]) == 2


def test_reverting_a_folder_can_be_undone(web: Web, folder: str) -> None:
    *_, version = [put(web, folder + name, b"good") for name in ("changed", "deleted", "same")]
    put(web, f"{folder}changed", b"bad")
    put(web, f"{folder}new")
    web("DELETE", f"/files/{folder}deleted")
    done = web("POST", f"/revert?prefix={folder}&at={version}").json
    assert (done["at"]["version"], done["changed"], web.paths(folder)) == (version, 3, ["changed", "deleted", "same"])
    assert web("GET", f"/files/{folder}changed").body == b"good"
    assert web("POST", f"/revert?prefix={folder}&at={done['before']['version']}").json["changed"] == 3
    assert (web.paths(folder), web("GET", f"/files/{folder}changed").body) == (["changed", "new", "same"], b"bad")


def test_rules_and_purging(web: Web, folder: str) -> None:
    url = f"/rules?prefix={folder}"
    assert web("PUT", f"{url}&days=0.5&versions=900").status == 204
    old, current = put(web, f"{folder}a", b"12345"), put(web, f"{folder}a")
    assert [each["kept_bytes"] for each in web("GET", f"{url}sub/").json["rules"]] == [None]
    (rule,) = web("GET", url).json["rules"]
    del rule["known_since"]
    costs = {"kept_versions": 1, "kept_bytes": 5}
    locks = {"left_out": False, "locked": False, "object_lock": False, "unlocked": []}
    assert rule == {"prefix": folder, "state": "keeping", "days": 0.5, "versions": 900, **costs, **locks}
    web.write(*[f"{folder}b"] * 3, *[f"{folder}c"] * (PURGED_AT_ONCE + 2))
    assert (web("DELETE", url).status, web("DELETE", url).status) == (204, 404)
    assert web("GET", url).json["rules"][0]["state"] == "ended"
    assert web("DELETE", f"/versions/{folder}a?version={current}").status == 409
    assert web("DELETE", f"/versions/{folder}a?version={old}").headers["version-count"] == "1"
    assert web("GET", f"/files/{folder}a?version={old}").status == 410
    assert web("DELETE", f"/versions/{folder}b?version=all").headers["version-count"] == "2"
    assert web("DELETE", f"/versions?prefix={folder}").headers["version-count"] == str(PURGED_AT_ONCE + 1)
    assert web.paths(folder) == ["a", "b", "c"]


def test_a_dry_run_and_a_locked_rule(web: Web, folder: str) -> None:
    url = f"/rules?prefix={folder}"
    old, *_ = (put(web, f"{folder}a", b"12345") for _ in range(4))
    assert web("PUT", f"{url}&versions=1&dry_run=true").json == {"removed_versions": 2, "removed_bytes": 10}
    assert web("PUT", f"{url}&days=90&lock=true&dry_run=true").status == 200
    for wrong in ("lock=true", "lock=true&days=1&versions=1", "lock=yes&days=1", "versions=1&dry_run="):
        assert web("PUT", f"{url}&{wrong}").status == 400
    assert web("PUT", f"{url}&days=30&lock=true").status == 204
    for weaker in ("&days=29", "&days=29&dry_run=true", "&days=30&versions=9", "a*&days=1"):
        assert web("PUT", url + weaker).status == 409
    for target in (url, f"/versions?prefix={folder}", f"/versions/{folder}a?version={old}"):
        assert web("DELETE", target).status == 409
    assert web("PUT", f"{url}&days=31&lock=false").status == 204
    (rule,) = web("GET", url).json["rules"]
    assert rule["locked"]
    assert rule["kept_versions"] == 3


def test_a_slip_changes_nothing(web: Web, folder: str) -> None:
    old, _ = put(web, f"{folder}a", b"one"), put(web, f"{folder}a", b"two")
    before = [web("GET", url).json for url in (f"/versions/{folder}a", f"/rules?prefix={folder}")]
    for method, url in (
        *(
            (method, f"/files/{folder}a?{key}={old}")
            for method in ("PUT", "POST", "DELETE")
            for key in ("version", "at")
        ),
        ("DELETE", f"/files?prefix={folder}&at={old}"),
        *(("DELETE", f"/versions/{folder}a{query}") for query in ("", "?version=", f"?versionId={old}")),
        *(
            ("DELETE", f"/versions{query}")
            for query in ("", "?prefix=", f"?prefix={folder[:-1]}", f"/?prefix={folder}")
        ),
        ("DELETE", f"/versions?prefix={folder}&version={old}"),
        *(("POST", f"/revert/{folder}a{query}") for query in ("", "?version=")),
        *(
            ("POST", f"/revert?{query}")
            for query in (f"at={old}", f"prefix={folder}", f"prefix={folder[:-1]}&at={old}")
        ),
        *(("PUT", f"/rules?prefix={folder}&{query}") for query in ("days=-1", "days=nan", "days=1e999", "versions=.5")),
        *((method, "/rules") for method in ("PUT", "DELETE")),
    ):
        assert web(method, url).status == 400, (method, url)
    assert web("PUT", f"/rules?prefix={folder}", b'{"days": 1}').status == 400
    assert web("GET", f"/revert/{folder}a?version={old}").status == 405
    assert [web("GET", url).json for url in (f"/versions/{folder}a", f"/rules?prefix={folder}")] == before


@pytest.mark.parametrize("exclude", ["a" * 257, "a" * 200 + "[%0D]" + "a" * 200, "a%0A" * 33], ids=range(3))
def test_patterns_that_could_take_long_are_refused(web: Web, exclude: str) -> None:
    answer = web("POST", f"/revert?prefix=slow/&at=1&exclude={exclude}")
    assert answer.status == 400
    assert "exclude is limited to" in answer.json["detail"]


def test_others_are_answered_while_patterns_are_matched(web: Web, folder: str, monkeypatch: pytest.MonkeyPatch) -> None:
    version, statuses, contains = put(web, f"{folder}a"), set(), Exclusions.__contains__
    web.write(f"{folder}new", f"{folder}x/a/y.tmp")

    def contains_after_a_request(exclusions: Exclusions, path: bytes) -> bool:
        statuses.add(web("GET", f"/files/{folder}a").status)
        return contains(exclusions, path)

    monkeypatch.setattr(Exclusions, "__contains__", contains_after_a_request)
    assert web("POST", f"/revert?prefix={folder}&at={version}&exclude=**/a/**/*.t*").json["changed"] == 1
    assert (statuses, web.paths(folder)) == ({200}, ["a", "x/a/y.tmp"])


def test_a_rule_removes_versions_only_with_allow_loss(web: Web) -> None:
    web("PUT", "/rules?prefix=tightened/")
    for _ in range(3):
        put(web, "tightened/f")
    refusal = web("PUT", "/rules?prefix=tightened/&versions=1")
    assert (refusal.status, refusal.json["would_lose"]) == (400, ["tightened/"])
    assert web("PUT", "/rules?prefix=tightened/&versions=1&allow_loss=true").status == 204


def test_move_and_copy_keep_a_database_with_its_journal(web: Web) -> None:
    for name, content in ("a/db", b"SQLite format 3\0"), ("a/db-wal", b"log"), ("b/db", b"1"), ("b/db-wal", b""):
        web("PUT", f"/files/split/{name}", content)
    web("PUT", "/files/split/c/db", b"2")

    def status(method: str, source: str, target: str, **headers: str) -> int:
        return web(method, f"/files/split/{source}", Destination=f"/files/split/{target}", **headers).status

    assert status("MOVE", "a/db", "x") == status("COPY", "a/db-wal", "x") == status("COPY", "b/db", "a/db") == 409
    assert status("MOVE", "c/", "a/") == status("MOVE", "a/db", "x", **{"Idempotency-Key": "split"}) == 409
    assert status("MOVE", "b/db", "x", **{"Idempotency-Key": "whole"}) == status("MOVE", "a/", "d/") == 201


@pytest.mark.parametrize("option", ["skip_unknown", "exclude"])
def test_unknown_files_are_named_and_can_be_left_alone(web: Web, option: str) -> None:
    web("PUT", f"/rules?prefix={option}/&versions=1")
    versions = [put(web, f"{option}/{name}") for name in ("a b", "quiet", "a b", "a b", "new")]
    query, unknown = f"prefix={option}/&at={versions[1]}", {"files": [f"{option}/a b"], "prefixes": []}
    for answer in web("GET", f"/files?{query}"), *(web("POST", f"/revert?{query}{it}") for it in ("", "&exclude=x")):
        assert (answer.status, answer.json["unknown"]) == (410, unknown)
    listed = web("GET", f"/files?{query}&skip_unknown=true").json
    assert ([each["version"] for each in listed["files"]], listed["unknown"]) == ([versions[1]], unknown)
    assert web("POST", f"/revert?{query}&{option}=[").status == 400
    done = web("POST", f"/revert?{query}&{option}={'a*' if option == 'exclude' else 'true'}").json
    assert (done["changed"], done.get("unknown")) == (1, None if option == "exclude" else unknown)
    assert [each["version"] for each in web("GET", f"/files?prefix={option}/").json["files"]] == versions[3:0:-2]


def test_at_takes_the_dates_of_http_and_unix(web: Web, folder: str) -> None:
    put(web, f"{folder}a")
    for at, status in {"Fri, 01 Jan 2100 07:00:00 GMT": 200, "@4102444800": 200, "9:00": 400}.items():
        assert web("GET", f"/files/{folder}a?at={quote(at)}").status == status


@pytest.mark.parametrize("size", [4, 2_500_000])
def test_the_history_has_a_version_with_its_type_and_date(web: Web, size: int) -> None:
    path = f"no-rule/{size}"
    old = put(web, path, bytes(size), Content_Type="application/pdf")
    modified = web("HEAD", f"/files/{path}").headers["last-modified"]
    new = put(web, path, b"{}", Content_Type="application/json")
    headers = web("GET", f"/files/{path}?version={old}").headers
    assert (headers["content-type"], headers["last-modified"]) == ("application/pdf", modified)
    assert web("POST", f"/revert/{path}?version={old}", If_None_Match="*").status == 412
    assert web("POST", f"/revert/{path}?version={old}", If_Match=f'"{new}"').status == 204
    answer = web("GET", f"/files/{path}")
    assert (answer.headers["content-type"], answer.body) == ("application/pdf", bytes(size))


def test_a_file_and_a_folder_that_shared_a_name_can_do_so_again(web: Web, folder: str) -> None:
    put(web, f"{folder}key")
    for name in (f"{folder}key/child", f"{folder}key"):
        version = put(web, name)
        web("DELETE", f"/files/{name}")
        assert web("POST", f"/revert/{name}?version={version}").status == 204


def test_no_revert_gives_a_file_and_a_folder_one_name(web: Web, folder: str) -> None:
    file = put(web, f"{folder}conf")
    web("DELETE", f"/files/{folder}conf")
    inner = put(web, f"{folder}conf/a/b")
    assert web("POST", f"/revert/{folder}conf?version={file}").status == 409
    web("DELETE", f"/files/{folder}conf/a/b")
    assert web("POST", f"/revert/{folder}conf?version={file}").status == 204
    assert web("POST", f"/revert/{folder}conf/a/b?version={inner}").status == 409
    assert web("POST", f"/revert?prefix={folder}conf/&at={inner}").status == 409
    assert web.paths(folder) == ["conf"]


@pytest.mark.full
@pytest.mark.parametrize("exclude", ["", "&exclude=other"], ids=["whole", "part"])
def test_a_folder_is_not_reverted_under_the_lock_of_a_mount(web: Web, folder: str, exclude: str) -> None:
    version, lease = put(web, f"{folder}db"), b"%d:anna@laptop" % len(exclude)
    put(web, f"{folder}db-wal")
    with Client([f"127.0.0.1:{web.client_port}"]) as client:
        for command in (SetLease(b"", lease, 60, True), SetLocks(f"{folder}db".encode(), version, lease, b"s0-1")):
            run(client.session.call(Proposal((command,))))
    answer = web("POST", f"/revert?prefix={folder}&at={version}{exclude}")
    assert (answer.status, web("GET", f"/files/{folder}db-wal").status) == (409, 200)
    assert Reason.IN_USE.text(f"{folder}db", "the mount of anna@laptop") in answer.json["detail"]
