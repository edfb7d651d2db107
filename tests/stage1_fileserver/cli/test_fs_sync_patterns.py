"""``--exclude`` and ``--exclude-from`` with what people really type and save."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.stage1_fileserver.cli.syncing import changes, client, fs, paths, running, write  # noqa: F401 - fixtures
from tests.support.programs import program
from tests.support.trees import contents, make_files

# ruff: noqa: F811

LINES = ".env\n\n# a comment with a [\n*.log\n!keep.log"
FILES = {".env": b"", "a.log": b"", "keep.log": b""}


@pytest.mark.full
@pytest.mark.parametrize("top", ["{}/app/", "app/", "app//", "~/app/", "$HOME/app/", "{}/alias/", "t/"])
def test_a_whole_path_excludes_what_it_names(fs, client, tmp_path, monkeypatch, top):
    monkeypatch.setenv("HOME", str(tmp_path))
    files = {"private/key": b"secret", "docs/private/x": b""}
    make_files(Path("app"), files)
    Path("alias").symlink_to("app")
    pattern = top.format(tmp_path) + "private"
    assert b"is read as /private" in fs("put", "app", "t/", "--exclude", pattern).stderr
    assert paths(client) == ["t/docs/private/x"]
    assert changes(fs("get", "t/", "app", "--delete", "--json", "--exclude", pattern)) == []
    assert contents(Path("app")) == files


@pytest.mark.parametrize("pattern", ["app/key", "/app/key", "**/app/key", "{}/*/*/key", "/t/key", r"srv\app\key"])
def test_a_pattern_that_begins_above_the_top_is_refused(fs, client, tmp_path, pattern):
    make_files(Path("srv/app"), {"key": b"secret"})
    client.write("t/x", "")
    for command in ("put", "srv/app", "t/"), ("get", "t/", "srv/app", "--delete"):
        assert b"write /key," in fs(*command, "--exclude", pattern.format(tmp_path)).stderr
    assert (paths(client), contents(Path("srv/app"))) == (["t/x"], {"key": b"secret"})


def test_usual_patterns_may_match_nothing(fs, client):
    make_files(Path("srv/app"), {"key": b""})
    client.put("srv/app", "t/", exclude=["*/key", "/*/key", "srv/**/*", "src/app/key", "~$*", "*$py.class", "**//x"])
    assert paths(client) == ["t/key"]


def test_accents_match_as_macos_stores_them(fs, client):
    make_files(Path("app"), {"cle\u0301": b"secret", "x": b""})
    fs("put", "app", "t/", "--exclude", "cl\u00e9")
    assert paths(client) == ["t/x"]


@pytest.mark.full
def test_accents_match_in_a_locale_without_them(fs, running, client, monkeypatch):
    make_files(Path(), {"app/cl\u00e9": b"", "app/\u00fc/a": b"", "app/x": b"", "ignored": "\u00fc/a".encode()})
    for key, value in {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}.items():
        monkeypatch.setenv(key, value)
    program(
        "fs", "--servers", running.servers[0], "put", "app", "t/", "--exclude", "cl\u00e9", "--exclude-from", "ignored"
    )
    assert sorted(paths(client)) == ["t/x", "t/\u00fc/"]


@pytest.mark.parametrize("option", ["--exclude=/key", "--exclude-from=patterns"])
def test_a_pattern_without_the_name_of_its_source_is_refused(fs, client, option):
    make_files(Path(), {"a/key": b"", "b/x": b"", "patterns": b"/key"})
    write(client, {"t/a/y": b"", "t/b/y": b""})
    for command in ("put", "b", "a", "t/"), ("get", "t/a/", "t/b/", ".", "--delete"):
        done = fs(*command, option)
        assert (done.returncode, b"write '/*/key'" in done.stderr) == (2, True)
    assert (paths(client), Path("a/key").exists()) == (["t/a/y", "t/b/y"], True)


def test_a_pattern_may_be_meant_for_another_of_several_sources(fs, client):
    make_files(Path(), {"a/key": b"", "elsewhere/key": b""})
    assert fs("put", "a", "elsewhere/key", "t/", "--exclude", "/key").returncode == 0
    assert paths(client) == ["t/a/key"]


def test_an_ignore_file_next_to_several_sources_only_gets_a_warning(fs, client):
    make_files(Path(), {"a/key": b"", "b/x": b"", ".gitignore": b"/key"})
    assert b"try '/*/key'" in fs("put", "a", "b", "t/", "--exclude-from", ".gitignore").stderr
    assert paths(client) == ["t/a/key", "t/b/x"]


@pytest.mark.parametrize("sources", [["in"], ["in/[a]", "in/b"]])
def test_an_ignore_file_applies_to_its_own_directory(fs, client, sources):
    files = {"[a]/.gitignore": b"/key*\n!/key.pub", "[a]/key": b"", "[a]/key.pub": b"", "b/key": b""}
    make_files(Path("in"), files)
    options = "--delete", "--exclude-from", "in/[a]/.gitignore"
    assert fs("put", *sources, "t/", *options).returncode == 0
    assert paths(client) == ["t/[a]/.gitignore", "t/[a]/key.pub", "t/b/key"]
    assert fs("get", "t/", "in", *options).returncode == 0
    assert contents(Path("in")) == files


@pytest.mark.parametrize("pattern", ["{}/srv/current/key", "srv/c*/key", "{}/releases/5/key", "current/{{key,k}}"])
def test_patterns_reach_a_source_that_is_a_link(fs, client, tmp_path, pattern):
    make_files(Path(), {"releases/5/key": b"", "releases/5/x": b"", "srv/b/key": b""})
    Path("srv/current").symlink_to("../releases/5")
    done = fs("put", "srv/current", "srv/b", "t/", "--exclude", pattern.format(tmp_path))
    assert (done.returncode, paths(client)) == ((2, []) if "," in pattern else (0, ["t/b/key", "t/current/x"]))


def test_a_whole_path_among_several_sources(fs, client, tmp_path):
    make_files(Path("in"), {"a/key": b"", "a/x": b"", "b/key": b""})
    fs("put", "in/a", "in/b", "t/", "--exclude", str(tmp_path / "in/a/key"))
    assert paths(client) == ["t/a/x", "t/b/key"]


def test_a_pattern_that_matches_keeps_its_meaning(fs, client):
    make_files(Path("app"), {"app/key": b"", "key": b"", "key,x": b""})
    fs("put", "app", "t/", "--exclude", "app/key", "--exclude", "key,x")
    assert paths(client) == ["t/app/", "t/key"]


@pytest.mark.full
@pytest.mark.parametrize(
    ("pattern", "meant"),
    [
        ("app/.env", "/.env"),
        ("*.{log,tmp}", "'*.log' and '*.tmp'"),
        ("*.tmp, .env", "'*.tmp' and .env"),
        ("*.tmp *.log", "'*.tmp' and '*.log'"),
        (".env  # secrets", ".env"),
        ("'.env'", ".env"),
        ("app\\x", "app/x"),
        ("- *.log", "'*.log'"),
        ("- /app/", "/app/"),
        (r"\.log$", "'*.log'"),
        (r".*\.log", "'*.log'"),
        ("^app/", "/app/"),
        ("\u201c.env\u201d", ".env"),
        ("a%20b", "'a b'"),
        ("[id].js", r"'\[id].js'"),
    ],
)
def test_a_pattern_in_another_syntax_is_refused(fs, client, pattern, meant):
    make_files(Path("app"), FILES | {"app/x": b"", "a b": b"", "[id].js": b""})
    done = fs("put", "app", "t/", "--exclude", pattern)
    assert (done.returncode, paths(client)) == (2, [])
    assert f"write {meant}," in done.stderr.decode()


@pytest.mark.parametrize(("encoding", "end"), [("utf-8", "\n"), ("utf-8-sig", "\r\n"), ("utf-16", "\r")])
def test_patterns_come_from_files(fs, client, encoding, end):
    make_files(Path("app"), FILES | {"Icon\r": b""})
    Path("ignored").write_text(LINES, encoding=encoding, newline=end)
    Path("more").write_bytes(b"Icon[\r]")
    fs("put", "app", "t/", "--exclude", "!a.log", "--exclude-from", "ignored", "--exclude-from", "more")
    assert paths(client) == ["t/a.log", "t/keep.log"]


def test_lines_are_patterns_wherever_they_come_from(fs, client):
    make_files(Path("app"), FILES)
    fs("put", "app", "t/", "--exclude", LINES)
    client.put("app", "t/", exclude=LINES.splitlines(keepends=True))
    assert paths(client) == ["t/keep.log"]


@pytest.mark.parametrize("name", ["missing", "app", "latin", "wide"])
def test_an_unreadable_file_of_patterns_stops_the_transfer(fs, client, name):
    make_files(Path(), {"app/.env": b"", "latin": b"cl\xe9", "wide": ".env".encode("utf-16-le")})
    assert (fs("put", "app", "t/", "--exclude-from", name).returncode, paths(client)) == (2, [])


@pytest.mark.parametrize(
    ("pattern", "advice"), [("C:/Program Files/Git/uploads", "Git Bash"), ("uploads\\\\", "write uploads/")]
)
def test_a_pattern_from_a_windows_shell_deletes_nothing(fs, client, monkeypatch, pattern, advice):
    monkeypatch.setenv("MSYSTEM", "MINGW64")
    client.write("t/uploads/photo", b"1")
    make_files(Path("in"), {"a": b"2"})
    assert advice.encode() in fs("put", "in", "t/", "--delete", "--exclude", pattern).stderr
    assert client.exists("t/uploads/photo")
