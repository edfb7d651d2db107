"""The steps cover all commands, and a failure can be repeated in a shell."""

import click
import pytest

from fileserver.cli import fs
from tests.product.catalogue import STEPS
from tests.product.replay import replay
from tests.product.search import Search
from tests.product.steps import COMMANDS_WITHOUT_STEP, call
from tests.product.world import World

RARE_EXAMPLES = {
    "a certificate is renewed, and the servers are compared": [
        call("change_domain", action="remove"),
        call("change_domain", action="renew"),
        call("inspect_servers", command="verify"),
    ],
    "put replaces a database whose journal only the cluster has": [
        call("insert_row", journal="wal"),
        call("write", way="fs", name="a/db-wal"),
        call("write_locally", name="a/db"),
        call("put_file", name="a/db"),
    ],
    "a mirrored folder loses its last file": [
        call("write", way="fs", name="a/b"),
        call("get", folder="a/", deletes=True, pattern=""),
        call("remove", name="a/b"),
        call("get", folder="a/", deletes=True, pattern=""),
    ],
    "a signal arrives after a revert has removed its folder": [
        call("set_versioning", status="Enabled"),
        call("write", way="fs", name="a/b"),
        call("interrupt", action="revert_folder", folder="a/", how="KILL", delay_ms=5000),
    ],
    "a lock file is edited, deleted and undeleted under a locked rule": [
        call("keep_everything"),
        call("lock_rule", folder="a/"),
        call("create_lock_file", name="a/b"),
        call("append", way="client", name="a/b"),
        call("cas", name="a/b", is_current=True),
        call("delete", way="client", name="a/b"),
        call("delete_version", name="a/b", place=0),
    ],
    "a lock file is edited under a plain rule": [
        call("keep_everything"),
        call("create_lock_file", name="a/b"),
        call("append", way="client", name="a/b"),
        call("cas", name="a/b", is_current=True),
        call("delete", way="client", name="a/b"),
        call("revert_folder", folder="a/", age=1, pattern=""),
    ],
    "the past is read after a lock has been released": [
        call("keep_everything"),
        call("write", way="fs", name="a/b"),
        call("create_lock_file", name="a/d/e"),
        call("delete_by_version", name="a/d/e"),
        call("read_earlier_file", name="a/b", age=1),
        call("get_earlier_folder", folder="a/", age=1, pattern=""),
    ],
    "a folder is reverted to before an expiry": [
        call("keep_everything"),
        call("write", way="fs", name="a/b"),
        call("let_expire", name="a/b"),
        call("revert_folder", folder="a/", age=1, pattern="d"),
        call("write", way="fs", name="a/b"),
        call("revert_folder", folder="a/", age=2, pattern=""),
    ],
}


def commands_in(group, prefix=""):
    context = click.Context(group)
    for name in group.list_commands(context):
        yield prefix + name
        if isinstance(command := group.get_command(context, name), click.Group):
            yield from commands_in(command, f"{prefix}{name} ")


def test_each_command_has_a_step_or_a_reason():
    covered = {command for step in STEPS.values() for command in step.runs}
    assert sorted({*commands_in(fs.main)} - covered) == sorted(COMMANDS_WITHOUT_STEP), (
        "see docs/development/extending.md"
    )
    assert covered <= {*commands_in(fs.main)}


@pytest.mark.linux("/proc")
@pytest.mark.slow
@pytest.mark.timeout(280)
@pytest.mark.parametrize("name", RARE_EXAMPLES)
def test_the_model_agrees_with_the_product_if(name, tmp_path):
    example = RARE_EXAMPLES[name]
    with World(tmp_path) as world:
        search = Search(world)
        assert search.run(example) is None
        assert search.done == example


@pytest.mark.linux("/proc")
@pytest.mark.slow
@pytest.mark.timeout(280)
def test_the_lines_of_an_example_have_the_same_effect_in_a_shell(tmp_path_factory):
    example = [
        call("keep_everything"),
        call("write", way="s3", name="a/c d"),
        call("write", way="fs", name="a/b", size=5000),
        call("revert_folder"),
        call("copy_once"),
        call("write", way="fs", name="a/c d"),
        call("write", way="fs", name="a/c d"),
        call("revert_through_http", name="a/c d"),
        call("tag", name="a/c d"),
        call("work_through_tunnel", action="write", name="ab"),
    ]
    with World(tmp_path_factory.mktemp("first")) as world:
        search = Search(world)
        assert search.run([]) is None  # Later examples have other folders than a replay.
        assert (search.run(example), search.done) == (None, example)
        lines, wanted = world.script(), [world.main.model.tree.files, world.other.model.tree.files]
    assert [[*files] for files in wanted] == [["a/c d", "ab"], ["a/c d"]]
    with World(tmp_path_factory.mktemp("second")) as world:
        replay(world, lines)
        assert [world.observe(each).tree.files for each in (world.main, world.other)] == wanted
