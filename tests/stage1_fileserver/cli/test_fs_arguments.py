"""All commands read their arguments alike. The tests walk over the commands, so they include future ones."""

import itertools
import json
import shlex
from contextlib import suppress
from pathlib import Path

import click
import pytest

from fileserver.cli.fs import main
from fileserver.cli.fs_commands.arguments import AnyName, Kind, Prefix, Target, TargetPath
from fileserver.client import BadRequestError, Client, NoSuchFileError
from tests.support.clusters import run_program
from tests.support.programs import invoke
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.full


def commands_in(group, words=()):
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        yield (*words, name), command
        if isinstance(command, click.Group):
            yield from commands_in(command, (*words, name))


def single_valued_options():
    for words, command in commands_in(main):
        for each in command.params:
            if isinstance(each, click.Option) and not (each.is_flag or each.multiple):
                yield words, each.opts[-1]


def parameters():
    for words, command in commands_in(main):
        if words[0] != "users":  # A first user would shut the others out, so permissions have tests of their own.
            for each in command.params:
                yield " ".join((*words, each.name)), each


def kind_of(use):
    declared = dict(parameters())[use].type
    return getattr(declared, "kind", declared)


USES = {
    "append name": ["append {} text"],
    "cas name": ["cas {} 0 text"],
    "cat names": ["cat {}"],
    "copy prefix": ["copy {} --to OTHER", "copy {} --to OTHER --delete --dry-run"],
    "cp sources": ["cp -r {} ROOT/new/"],
    "cp target": ["cp ROOT/source {}"],
    "delete name": ["delete {}"],
    "du folders": ["du --json {}", "du --json --versions {}"],
    "get arguments": ["get {} downloads/"],
    "incr name": ["incr {}"],
    "info name": ["info {}"],
    "keep prefix": ["keep {} --days 1"],
    "list prefix": ["list {}"],
    "log path": ["log {}"],
    "log prefix": ["log --name {}"],
    "ls folders": ["ls {}", "ls {} --at FIRST"],
    "mkdir folders": ["mkdir -p {}"],
    "mv sources": ["mv {} ROOT/new/"],
    "mv target": ["mv ROOT/source {}"],
    "notify prefix": ["notify {} --to http://127.0.0.1:1/ --set-position now"],
    "purge name": ["purge {}", "purge -r {}"],
    "put arguments": ["put upload {}"],
    "quota prefix": ["quota {} --files 100"],
    "read name": ["read {}", "read {} --at FIRST"],
    "restore into": ["restore backup --only ROOT/spare/ --into {}"],
    "restore only": ["restore backup --overwrite --only {}"],
    "revert name": ["revert -r {} --at FIRST"],
    "rm names": ["rm -rf {}"],
    "share name": ["share {} --endpoint http://127.0.0.1:1"],
    "stat name": ["stat --json {}"],
    "touch name": ["touch {} 100"],
    "undo name": ["undo {} --since FIRST --yes"],
    "versions name": ["versions --json {}"],
    "write name": ["write {} text"],
}
"""For each command and parameter, the lines that use it. `Scene.run` replaces the words in capitals."""
LASTING_USES = {
    "copy prefix": "copy {} --follow --to OTHER",
    "get arguments": "get {} downloads/ --follow",
    "lock name": "lock {} true",
    "mount paths": "mount {} .",
    "notify prefix": "notify {} --to http://127.0.0.1:1/",
}
"""Commands that keep running or leave no trace. Only their refusals are tested here."""
OTHER_TEXT = {
    *("append content", "cas content", "write content", "backup then", "get command", "lock command"),
    *("get patterns", "put patterns", "revert patterns", "undo patterns", "notify suffix", "log by", "undo by"),
    *("notify url", "share endpoint", "domain name", "certificates clients", "login user", "login expected"),
    *("members add pairs", "members remove words", "members replace pairs", "refresh token_of", "refresh units"),
    *("complete line", "complete bash_word"),
}
"""The parameters that take any text, but name nothing in the cluster."""
FILES = {"cache/": "apple", "cache2/": "banana", "a b/": "cherry", "a%20b/": "damson"}
"""Each folder has one file, whose last component is also its content."""


class Scene:
    """`FILES` in a new top-level folder, with two versions each, and what a command does to them."""

    _numbers = itertools.count()

    def __init__(self, client, fs, other, line):
        self.root = f"root{next(self._numbers)}/"
        self._client = client
        self._fs = fs
        self._other = other
        self._line = line
        if "--at" in line:
            client.keep(self.root)
        for name in "source", "spare/file":
            client.write(self.root + name, "1")
        for folder, word in FILES.items():
            self._first = client.write(self.root + folder + word, word)
        if "backup" in line:
            Path("backup").unlink(missing_ok=True)
            assert fs("backup", "backup").returncode == 0
        for folder, word in FILES.items():
            client.write(self.root + folder + word, word * 2)
        self._before = self._state()

    def words(self, typed):
        line = self._line.replace("ROOT/", self.root).replace("downloads/", self.root)
        line = line.replace("FIRST", str(self._first + ("undo" in line))).replace("OTHER", self._other.address)
        return shlex.split(line.format(shlex.quote(typed.replace("@", self.root))))

    def run(self, typed):
        self.done = self._fs(*self.words(typed))
        self.changed = {path for path, _ in self._before ^ self._state()}
        assert self.done.returncode == 0 or not self.changed, (typed, self.done.stderr)
        return self.done.returncode == 0

    def affected(self):
        """Return the folders whose file the command has shown or changed."""
        traces = "\n".join((self.done.stdout.decode(), *self.changed))
        return {
            folder
            for folder, word in FILES.items()
            if word in traces or f'"path": {json.dumps(self.root + folder)}' in traces
        }

    def _state(self):
        client = self._client
        paths = [self.root + folder + word for folder, word in FILES.items()]
        state = {(each.path, (each.version, bool(each.expires_in_seconds))) for each in client.list()}
        for path in paths:
            with suppress(NoSuchFileError):
                state.add((path, len(client.versions(path))))
        prefixes = [each.prefix.decode() for each in (*client.rules(), *client.users.quotas())]
        prefixes += [each["prefix"] for each in client.status().get("webhooks") or ()]
        for prefix in prefixes:
            state.add(("a setting", prefix))
            state |= {(each.path, prefix) for each in client.list(prefix.encode())}
        state |= {(each.path, "copy") for each in self._other.list(self.root)}
        return state | {(str(each), "local") for each in Path(self.root).rglob("*")}


@pytest.fixture(scope="module")
def other():
    with standalone_server() as address, Client([address]) as client:
        client.address = str(address)
        yield client


@pytest.fixture
def scenes(alone, other, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("upload").write_text("text")
    with Client([alone]) as client:
        yield lambda line: Scene(client, lambda *words: invoke("fs", "--servers", str(alone), *words), other, line)


@pytest.fixture(scope="module")
def server():
    with standalone_server() as address:
        yield address


@pytest.fixture
def fs(server):
    return lambda *words, **options: invoke("fs", "--servers", str(server), *words, **options)


@pytest.fixture
def client(server):
    with Client([server]) as client:
        client.write("cache/file", "content")
        yield client
        for each in client.rules():
            if each.state != "ended":
                client.stop_keeping(each.prefix)
        for each in client.users.quotas():
            client.users.set_quota(each.prefix)


def test_no_option_silently_replaces_its_first_value(fs):
    for words, flag in single_valued_options():
        done = fs(*words, flag, "1", flag, "2")
        assert (done.returncode, f"{flag} takes one value".encode() in done.stderr) == (2, True), (words, flag)


def test_a_value_and_the_options_before_the_command_may_be_repeated(server, client):
    servers = "--servers", "127.0.0.1:1", "--servers", str(server)
    assert invoke("fs", *servers, "write", "repeated", "x", "--expires", "100", "--expires=100").returncode == 0
    assert client.stat("repeated").expires_in_seconds


@pytest.mark.linux("fs lock")
def test_the_options_of_a_locked_command_are_its_own(server):
    lock = "fs", "--servers", str(server), "lock"
    done = run_program(*lock, "--wait", "5", "job", "echo", "--wait", "1", "--wait", "2")
    assert (done.returncode, done.stdout) == (0, "--wait 1 --wait 2\n")
    assert run_program(*lock, "--wait", "1", "--wait", "2", "job", "echo", "--other").returncode == 2


def test_every_text_has_a_kind_or_names_nothing_in_the_cluster():
    assert {use for use, each in parameters() if each.type in (click.STRING, click.UNPROCESSED)} == OTHER_TEXT


def test_the_table_has_every_parameter_with_a_kind():
    assert {use for use, each in parameters() if isinstance(each.type, Kind)} == {*USES, *LASTING_USES}


def lines_of(*, create):
    for use, lines in USES.items():
        creates = isinstance(kind_of(use), AnyName | Target | TargetPath) or use == "restore into"
        if creates == create:
            yield from (pytest.param(use, line, id=line) for line in lines)


@pytest.mark.parametrize(("use", "line"), [*lines_of(create=False)])
def test_a_command_affects_what_was_named_or_fails(scenes, use, line):
    only_cache, both = {"cache/"}, {"cache/", "cache2/"}
    spellings = {
        **dict.fromkeys(("@cache/*", "@cache/**", "@cache/app*", "s3://@cache/", "s3://@cache/*"), only_cache),
        **dict.fromkeys(("/@cache/", "./@cache/apple"), only_cache),
        "s3://@cache/apple": only_cache,
        "@cach*": both,
        "@cache": both if isinstance(kind_of(use), Prefix) or use == "notify prefix" else only_cache,
    }
    for typed, named in spellings.items():
        scene = scenes(line)
        if scene.run(typed):
            assert scene.affected() == named, typed


@pytest.mark.parametrize(("use", "line"), [*lines_of(create=False)])
def test_an_escape_never_means_the_other_file(scenes, use, line):
    takes_paths = use == "get arguments"
    spellings = {"a b/": "a b/", "a%20b/" if takes_paths else "a%2520b/": "a%20b/"}
    for typed, folder in spellings.items():
        affected = []
        for ending in "", FILES[folder]:
            scene = scenes(line)
            if scene.run(f"@{typed}{ending}"):
                affected.append(scene.affected())
        assert affected in ([{folder}], [{folder}] * 2), typed
    if not takes_paths:
        scene = scenes(line)
        assert not scene.run("@a%20b/")
        assert (scene.done.returncode, b"is ambiguous" in scene.done.stderr) == (2, True)


@pytest.mark.parametrize(("use", "line"), [*lines_of(create=True)])
def test_a_command_creates_what_was_named_or_fails(scenes, use, line):
    takes_paths = use == "put arguments"
    spellings = {
        **{each: each for each in ("@cache/*", "@cache", "s3://@cache/", "@a b/")},
        "@a%20b/": "@a%20b/" if takes_paths else None,
        "@a%2520b/": "@a%2520b/" if takes_paths else "@a%20b/",
    }
    for typed, named in spellings.items():
        scene = scenes(line)
        if scene.run(typed):
            assert named, typed
            created = scene.changed - {f"{scene.root}source"}
            assert [path.startswith(named.replace("@", scene.root)) for path in created] == [True], typed
        else:
            assert typed not in ("@a b/", "@a%2520b/"), scene.done.stderr


@pytest.mark.linux("fs lock and fs mount")
@pytest.mark.parametrize("use", LASTING_USES)
def test_a_job_does_not_start_on_files_that_were_not_meant(scenes, alone, use):
    refusals = {"@cache/**": "no wildcard", "s3://@cache/": "a bucket is a top-level folder", "@a%20b/": "ambiguous"}
    if use in ("get arguments", "mount paths"):
        refusals["@cache/*"] = "no wildcard"
    if use == "get arguments":  # Unlike the others, get takes paths.
        del refusals["@a%20b/"]
    if use == "lock name":  # A lock can have any name.
        refusals = {"@a%20b/": "ambiguous"}
    scene = scenes(LASTING_USES[use])
    for typed, why in refusals.items():
        done = run_program("fs", "--servers", str(alone), *scene.words(typed))
        assert (done.returncode in (1, 2), why in done.stderr) == (True, True), (typed, done.stderr)


@pytest.mark.parametrize("line", ["list", "log --name"])
def test_a_final_star_is_a_wildcard_in_a_prefix(fs, client, line):
    client.write("cache/other", "")
    listed = fs(*line.split(), "cache/f*").stdout
    assert (b"cache/file" in listed, b"cache/other" in listed) == (True, False)


def test_a_file_can_have_a_star_or_a_url_as_its_name(fs, client):
    for path in "cache/*", "s3://cache/file":
        client.write(path, "literal")
        assert fs("read", path).stdout == b"literal"
        assert fs("rm", "-f", path).returncode == 0
    assert fs("rm", "-f", "nothing/*").returncode == 0
    assert client.exists("cache/file")


@pytest.mark.parametrize("prefix", ["cache/**", "cache/*/x/", "cache/*.log*", "s3://cache/", "/cache/", "./cache/"])
def test_a_setting_that_would_cover_no_file_is_refused(client, prefix):
    advice = "name each folder" if prefix in ("cache/*/x/", "cache/*.log*") else "use 'cache/'"
    settings = (
        lambda: client.keep(prefix),
        lambda: client.users.set_quota(prefix, files_max=1),
        lambda: client.users.add("anna", read=[prefix]),
    )
    for setting in settings:
        with pytest.raises(BadRequestError, match=f"would cover no file.*{advice}"):
            setting()


def test_the_advice_names_neither_fewer_files_nor_another_folder(fs, client):
    for path in ("stem/key", "stem/key.old", "stem/a b/file"):
        client.write(path, "")
    assert fs("rm", "-f", "stem/key*").stderr.endswith(b"name each file, or a folder\n")
    assert fs("get", "/stem/a b/", "got", "--dry-run").stderr.endswith(b"use 'stem/a b/'\n")


def test_a_setting_for_odd_paths_that_exist_or_may_come_is_accepted(fs, client):
    client.write("odd/*/file", "")
    for prefix in "odd/*/", "/registry/":
        for words in ("keep", prefix), ("quota", prefix, "--files", "5"):
            done = fs(*words)
            assert (done.returncode, done.stderr) == (0, b"")
    client.delete("odd/*/file")
    assert fs("keep", "odd/*/", "--days", "5").returncode == 0


@pytest.mark.parametrize("command", ["cp", "mv"])
def test_n_is_no_dry_run_where_other_tools_mean_no_clobber(fs, client, command):
    assert fs(command, "-n", "cache/file", "copied").returncode == 2
    assert not client.exists("copied")


def test_a_star_inside_a_name_fails_if_it_would_match_a_file(fs):
    fs("write", "rotated/app-1.gz", "old")
    for pattern in ("rotated/*.gz", "rotated/app-*.gz", "*/app-1.gz", "rotated/*.gz*"):
        done = fs("rm", "-f", pattern)
        assert done.returncode == 1
        assert b"a * is no wildcard here" in done.stderr
    assert fs("rm", "-f", "rotated/*.zip").returncode == 0
    assert fs("cp", "rotated/app-1.gz", "rotated/a*b").returncode == 0
    for _ in range(2):
        assert fs("rm", "-f", "rotated/a*b").returncode == 0
    assert fs("ls", "rotated/").stdout == b"app-1.gz\n"
