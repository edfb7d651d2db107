"""``bin/fs log`` and ``GET /log`` list what ``undo`` takes back with the same arguments."""

import json
from random import Random
from typing import NamedTuple
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

import pytest

from fileserver import testing
from fileserver.client import Client
from tests.support.net import turn_off_net
from tests.support.programs import invoke

pytestmark = pytest.mark.full


class Made(NamedTuple):
    version: int
    path: str
    author: str
    before: str | None


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster(history_bytes=100_000) as cluster:
        yield cluster


def fs(cluster, *words):
    return invoke("fs", "--servers", str(cluster.address()), *map(str, words))


def get_log(cluster, **parameters):
    url = f"http://{cluster.address(port='http')}/log?{urlencode(parameters)}"
    with build_opener(ProxyHandler({})).open(url, timeout=10) as response:
        return json.load(response)


def logged(result):
    assert not result.returncode, result.stderr
    return [json.loads(line) for line in result.stdout.splitlines()]


def change_randomly(cluster, rng, folder, files, count):
    made = []
    for _ in range(count):
        path = folder + rng.choice("abcdefgh")
        author = rng.choice(("anna", "app"))
        before = files.pop(path, None)
        with Client(cluster.servers, name=author) as client, client.transaction() as change:
            if before is not None and rng.random() < 0.3:
                change.delete(path)
            else:
                files[path] = str(rng.random())
                change.write(path, files[path])
        made.append(Made(change.version, path, author, before))
    return made


def roll_over(cluster):
    with Client(cluster.servers) as client:
        for _ in range(4):
            with client.transaction() as changes:
                for number in range(600):
                    changes.write(f"sessions/{number}", "x" * 50)


@pytest.fixture(scope="module")
def cluster_without_net():
    with testing.cluster(history_bytes=100_000) as cluster:
        turn_off_net(cluster.address())
        yield cluster


@pytest.mark.parametrize("keeper", ["history", "net", "rule"])
@pytest.mark.parametrize("rolls_over", [False, True])
def test_log_and_a_dry_run_agree(request, keeper, rolls_over):
    cluster = request.getfixturevalue("cluster_without_net" if keeper == "history" else "cluster")
    has_rule = keeper == "rule"
    rng = Random(f"{has_rule} {rolls_over}")
    folder = f"{keeper}-{rolls_over}/"
    if has_rule:
        fs(cluster, "keep", folder)
    files = {}
    made = change_randomly(cluster, rng, folder, files, 20)
    dates = {each["version"]: each["date"] for each in get_log(cluster, prefix=folder)["changes"]}
    if rolls_over:
        roll_over(cluster)
    made += change_randomly(cluster, rng, folder, files, 10)
    dates |= {each["version"]: each["date"] for each in get_log(cluster, prefix=folder)["changes"]}
    for _ in range(6):
        first, last = sorted(each.version for each in rng.sample(made, 2))
        options = {"since": rng.choice((first, dates[first])), "until": rng.choice((last, dates[last]))}
        options |= rng.choice(({}, {"by": "app"}))
        words = [folder, "--json", *(f"--{key}={value}" for key, value in options.items())]
        log = fs(cluster, "log", *words)
        dry_run = fs(cluster, "undo", *words, "--dry-run", "--skip-changed")
        over_http = get_log(cluster, prefix=folder, **options)
        listed = [each["version"] for each in logged(log)]
        assert listed == [each["version"] for each in over_http["changes"]]
        if rolls_over and keeper == "history" and first < made[20].version:
            assert f"complete only from version {over_http['known_since']['version']}".encode() in log.stderr
            assert b"isn't completely known" in dry_run.stderr
            continue
        wanted = [each for each in made if first <= each.version <= last and options.get("by") in (None, each.author)]
        assert (listed, log.stderr) == ([each.version for each in wanted], b"")
        earlier = {each.path: each.before for each in reversed(wanted)}
        (plan,) = logged(dry_run)
        affected = {*plan["skipped"], *(each["path"] for each in plan["files"])}
        assert affected == {path for path, content in earlier.items() if content != files.get(path)}


def test_a_rename_is_marked_and_scripts_still_see_a_write_and_a_delete(cluster):
    with Client(cluster.servers) as client:
        client.write("names/old", "x")
        client.rename("names/old", "names/new")
    _, written, deleted = logged(fs(cluster, "log", "names/", "--json"))
    assert (written["renamed_from"], deleted["renamed_to"]) == ("names/old", "names/new")
    lines = [line.split() for line in fs(cluster, "log", "names/").stdout.splitlines()]
    assert [(words[1], len(words)) for words in lines] == [(b"write", 6), (b"write", 6), (b"delete", 6)]


def test_a_mistyped_folder_is_refused(cluster):
    fs(cluster, "write", "typed/a", "x")
    for path, status, advice in ("typed", 2, b"did you mean 'typed/'?"), ("/typed/", 1, b"use typed/"):
        result = fs(cluster, "log", path)
        assert (result.returncode, advice in result.stderr) == (status, True)


def test_a_limit_pages_the_list(cluster):
    with Client(cluster.servers) as client:
        written = [client.write("paged/a", text) for text in "abc"]
    first = get_log(cluster, prefix="paged/", since=written[0], limit=2)
    rest = get_log(cluster, prefix="paged/", since=written[0], limit=2, **{"from": first["next"]})
    assert [each["version"] for each in first["changes"] + rest["changes"]] == written
    assert "next" not in rest
