"""All commands read their arguments alike. The tests walk over the commands, so they include future ones."""

import click
import pytest

from fileserver.cli.fs import main
from fileserver.cli.fs_commands.completion import complete_name
from fileserver.client import BadRequestError, Client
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


USES = {
    "cat": ["cat {}"],
    "read": ["read {}"],
    "stat": ["stat {}"],
    "info": ["info {}"],
    "ls": ["ls {}", "ls --deleted {}"],
    "du": ["du {}", "du --versions {}"],
    "list": ["list {}"],
    "log": ["log {}", "log --name {}"],
    "versions": ["versions {}"],
    "share": ["share {}"],
    "delete": ["delete {}"],
    "touch": ["touch {} 100"],
    "rm": ["rm -rf {}"],
    "mv": ["mv {} elsewhere/"],
    "cp": ["cp -r {} elsewhere/"],
    "purge": ["purge {}", "purge -r {}"],
    "revert": ["revert -r {} --at 1"],
    "undo": ["undo {} --since 1 --dry-run"],
    "keep": ["keep {} --days 1"],
    "quota": ["quota {} --files 100"],
}
"""How each command is given something that exists."""
CREATING = {"write", "cas", "append", "incr", "mkdir", "users add", "users set", "users change"}
"""The commands that take any new name. Permissions have tests of their own."""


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


def test_the_table_has_every_command_that_takes_a_name():
    taking_names = {
        " ".join(words)
        for words, command in commands_in(main)
        if any(vars(each).get("_custom_shell_complete") is complete_name for each in command.params)
    }
    assert taking_names == USES.keys() | CREATING


@pytest.mark.parametrize("spelling", ["cache/*", "cache/**", "cach*", "s3://cache/", "s3://cache/*"])
@pytest.mark.parametrize("line", [line for lines in USES.values() for line in lines])
def test_a_command_either_covers_the_folder_or_fails(fs, client, line, spelling):
    before = client.list("cache/")
    done = fs(*line.format(spelling).split())
    assert client.list("cache/") == before
    rules = [each for each in client.rules() if each.state != "ended"]
    settings = [each.prefix for each in (*rules, *client.users.quotas())]
    is_covered = b"cache/file" in done.stdout or any(map(b"cache/file".startswith, settings))
    assert done.returncode or is_covered, done.stderr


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
    settings = (
        lambda: client.keep(prefix),
        lambda: client.users.set_quota(prefix, files_max=1),
        lambda: client.users.add("anna", read=[prefix]),
    )
    for setting in settings:
        with pytest.raises(BadRequestError, match=r"would cover no file.*use 'cache/'"):
            setting()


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
