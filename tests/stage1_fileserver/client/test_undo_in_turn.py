"""Changes that were taken back aren't in the way of an undo, and a rename is no deletion."""

import pytest

from fileserver.client import ChangedAgainError, Client
from tests.support.standalone import standalone_server


@pytest.fixture(scope="module")
def server():
    with standalone_server() as address:
        yield address


@pytest.fixture
def anna(server):
    with Client([server], name="anna") as client:
        yield client


@pytest.fixture
def app(server):
    with Client([server], name="app") as client:
        yield client


@pytest.fixture(params=["rule", "history"])
def top(request, anna):
    folder = request.node.name.replace("[", "-").rstrip("]") + "/"
    if request.param == "rule":
        anna.keep(folder)
    return folder


@pytest.fixture(params=[1, 300_000], ids=["small", "large"])
def size(request):
    return request.param


def contents(client, folder):
    return {each.text_name.removeprefix(folder): each.content for each in client.read_all(folder)}


def undo_one(client, folder, version):
    return client.undo(folder, version, until=version)


def test_a_rename_a_move_and_a_deletion_are_undone_in_turn(anna, top, size):
    first = anna.write(top + "a", b"x" * size)
    anna.rename(top + "a", top + "b")
    anna.rename(top + "b", top + "sub/b")
    anna.delete(top + "sub/b")
    assert [undo_one(anna, top, first + offset) for offset in (5, 3, 1)] == [1, 2, 2]
    assert contents(anna, top) == {"a": b"x" * size}


def test_an_admin_undoes_the_overwrites_of_an_application_in_turn(anna, app, top, size):
    written = [app.write(top + "a", byte * size) for byte in (b"1", b"2", b"3", b"4")]
    assert [undo_one(anna, top, version) for version in reversed(written[1:])] == [1, 1, 1]
    assert contents(anna, top) == {"a": b"1" * size}


def test_the_same_undo_works_again_after_the_mistake_was_repeated(anna, app, top, size):
    since = anna.write(top + "a", b"g" * size) + 1
    for byte in b"1", b"2":
        app.write(top + "a", byte * size)
        app.write(top + "junk", byte)
        assert anna.undo(top, since, by="app") == 2
        assert contents(anna, top) == {"a": b"g" * size}


def test_a_repair_with_other_content_stays_in_the_way(anna, app, top, size):
    since = anna.write(top + "a", b"g" * size) + 1
    for client, byte in (app, b"1"), (anna, b"r"), (app, b"2"):
        client.write(top + "a", byte * size)
    with pytest.raises(ChangedAgainError, match="changed by anna between"):
        anna.undo(top, since, by="app")


def test_a_restored_file_is_still_the_only_copy_of_a_moved_one(anna, top):
    moved = anna.write(top + "a", "only copy") + 1
    anna.rename(top + "a", top + "in/a")
    anna.delete(top + "in/a")
    undo_one(anna, top, moved + 2)
    with pytest.raises(ChangedAgainError, match="moved here from"):
        undo_one(anna, top + "in/", moved)


def test_only_deletes_leaves_renamed_files_alone(anna, top, size):
    for name in "abc":
        since = anna.write(top + name, name * size) + 1
    anna.rename(top + "a", top + "renamed")
    anna.rename(top + "b", top + "gone")
    anna.delete(top + "gone")
    anna.delete(top + "c")
    assert anna.undo(top, since, only_deletes=True) == 2
    assert {*contents(anna, top)} == {"renamed", "gone", "c"}


def test_a_new_connection_knows_which_changes_its_client_has_taken_back(server, anna, app, top):
    anna.write(top + "x", "good")
    bad = app.write(top + "x", "bad")
    undo_one(anna, top, anna.write(top + "x", "edited"))
    with Client([server], name="anna") as again:
        assert again.undo(top, bad, by="app") == 1
    assert contents(anna, top) == {"x": b"good"}


def test_a_later_change_is_not_said_to_lie_between_because_an_undo_does(anna, app, top):
    anna.write(top + "x", "good")
    first = app.write(top + "x", "bad")
    undo_one(anna, top, first)
    app.write(top + "x", "bad again")
    anna.write(top + "x", "edited")
    with pytest.raises(ChangedAgainError, match="changed again by anna"):
        anna.undo(top, first, by="app")


def test_a_change_between_those_to_take_back_is_not_called_a_later_one(anna, app, top):
    anna.write(top + "x", "good")
    first = app.write(top + "x", "bad")
    anna.write(top + "x", "better")
    last = app.write(top + "x", "bad again")
    with pytest.raises(ChangedAgainError, match="changed by anna between two of the changes"):
        anna.undo(top, first, by="app")
    assert anna.undo(top, last, by="app") == 1
    assert anna.read(top + "x").text == "better"
