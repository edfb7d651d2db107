"""An undo or a revert that skips a deleted file removes no possible copy of it. Any other loss takes consent."""

import json
import random
import re

import pytest

from fileserver.client import Client, DataLossError
from fileserver.client.history.changes import Mistake
from fileserver.client.session import run
from fileserver.client.undo import batches
from fileserver.client.undo.applying import Undo
from fileserver.client.undo.planning import plan_undo
from fileserver.model.commands import Proposal, SetRule
from fileserver.model.keeping.kept import RuleState
from tests.support.net import turn_off_net
from tests.support.programs import invoke
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

PHOTO_BYTES = 300_000
HISTORY_BYTES = 1_000_000


@pytest.fixture(scope="module")
def server():
    with server_without_raft(history_bytes=HISTORY_BYTES) as running:
        turn_off_net(running.servers[0])
        yield running


@pytest.fixture
def files(server):
    with Client(server.servers, name="anna") as client:
        yield client


@pytest.fixture
def script(server):
    with Client(server.servers, name="script") as client:
        yield client


@pytest.fixture
def top(request):
    return f"b/{request.node.name.replace('[', '-').rstrip(']')}/"


@pytest.fixture
def undo(server, top):
    return lambda *options: invoke("fs", "--servers", server.servers[0], "undo", top, *map(str, options))


def contents(client, folder):
    return {each.text_name.removeprefix(folder): each.content for each in client.read_all(folder)}


def store(client, top, count, size):
    photos = {str(number): random.Random(number).randbytes(size) for number in range(count)}
    versions = [client.write(f"{top}old/{name}", content) for name, content in photos.items()]
    return photos, versions[-1] + 1


def move_as_s3_does(client, top, names):
    for name in names:
        client.copy(f"{top}old/{name}", f"{top}new/{name}")
        client.delete(f"{top}old/{name}")


@pytest.mark.parametrize("has_rule", [False, True])
def test_copies_stay_if_originals_are_unknown_unless_a_rule_keeps_them(files, top, undo, has_rule):
    photos, since = store(files, top, 8, PHOTO_BYTES)
    move_as_s3_does(files, top, photos)
    if has_rule:
        files.keep(f"{top}new/")
    assert undo("--since", since).returncode == 1

    done = undo("--since", since, "--skip-unknown", "--json")
    assert done.returncode == 0
    result = json.loads(done.stdout)
    assert 0 < len(result["unknown"]) < len(photos)
    left = [] if has_rule else [f"{top}new/{name}" for name in photos]
    assert result["skipped"] == left
    assert all(f"not changed: {name}: it may be the only copy" in done.stderr.decode() for name in left)
    assert [each.text_name for each in files.list(f"{top}new/")] == left
    assert len(files.list(f"{top}old/")) == len(photos) - len(result["unknown"])


@pytest.mark.parametrize("replaced_bytes", [0, 10, 128 * 1024, 128 * 1024 + 1, PHOTO_BYTES])
def test_a_move_over_existing_files_loses_no_photo(files, top, undo, replaced_bytes):
    for number in range(6):
        files.write(f"{top}new/{number}", bytes(replaced_bytes))
    photos, since = store(files, top, 6, PHOTO_BYTES)
    move_as_s3_does(files, top, photos)
    for _ in range(2):
        done = undo("--since", since, "--skip-unknown", "--json")
        assert done.returncode == 0
        assert json.loads(done.stdout)["unknown"]
        assert {*contents(files, top).values()} >= {*photos.values()}


def test_a_move_over_kept_versions_loses_no_file_while_the_rule_is_suspended(files, top, undo):
    files.keep(top)
    files.write(f"{top}new/0", "kept")
    run(files.session.call(Proposal((SetRule(top.encode(), int(RuleState.SUSPENDED)),))))
    photos, since = store(files, top, 1, 10)
    move_as_s3_does(files, top, photos)
    for _ in range(15):
        files.write("busy", bytes(HISTORY_BYTES // 10))
    done = undo("--since", since, "--skip-unknown")
    assert done.returncode == 0
    assert f"not changed: {top}new/0: it may be the only copy" in done.stderr.decode()
    assert contents(files, top) == {"new/0": photos["0"]}

    files.keep(top)
    moved = files.read(f"{top}new/0").version
    assert undo("--since", since, "--skip-unknown").returncode == 0
    assert contents(files, top) == {"new/0": b"kept"}
    assert files.read(f"{top}new/0", version=moved).content == photos["0"]


def test_a_revert_spares_the_target_of_a_move_while_the_rule_is_suspended(files, top):
    files.keep(top)
    files.write(f"{top}new/0", "kept")
    run(files.session.call(Proposal((SetRule(top.encode(), int(RuleState.SUSPENDED)),))))
    photos, since = store(files, top, 1, 10)
    move_as_s3_does(files, top, photos)
    for _ in range(15):
        files.write("busy", bytes(HISTORY_BYTES // 10))
    files.revert_all(top, since - 1, skip_unknown=True)
    assert photos["0"] in contents(files, top).values()


def test_a_file_over_a_kept_version_stays_if_the_history_has_dropped_the_whole_move(files, top, undo):
    folder = f"{top}new/"
    files.keep(folder)
    files.write(f"{folder}0", "kept")
    run(files.session.call(Proposal((SetRule(folder.encode(), int(RuleState.SUSPENDED)),))))
    photos, since = store(files, top, 1, 10)
    move_as_s3_does(files, top, photos)
    for _ in range(60):
        with files.transaction() as changes:
            for number in range(500):
                changes.write(f"busy{number}", bytes(100))
    done = undo("--since", since, "--skip-unknown")
    assert done.returncode == 0
    assert f"perhaps files in {top}" in done.stderr.decode()
    assert f"not changed: {folder}0: it may be the only copy" in done.stderr.decode()
    assert contents(files, top) == {"new/0": photos["0"]}


def test_a_renamed_file_stays_if_its_old_name_has_a_possible_only_copy(files, top, undo):
    files.write(f"{top}video", bytes(2 * HISTORY_BYTES))
    files.write(f"{top}log.1", "older")
    since = files.write(f"{top}log", "rotated") + 1
    files.delete(f"{top}video")
    files.rename(f"{top}log", f"{top}log.1")
    files.write(f"{top}log", bytes(PHOTO_BYTES))
    assert undo("--since", since, "--skip-unknown", "--skip-changed").returncode == 0
    assert contents(files, top) == {"log": bytes(PHOTO_BYTES), "log.1": b"rotated"}


def test_overwritten_files_go_back_beside_an_unknown_deletion_only_under_a_rule(files, top, undo):
    files.write(f"{top}video", bytes(2 * HISTORY_BYTES))
    files.write(f"{top}notes", "good")
    photos, since = store(files, top, 1, PHOTO_BYTES)
    files.delete(f"{top}video")
    files.write(f"{top}notes", "bad")
    files.write(f"{top}old/0", bytes(PHOTO_BYTES))
    done = undo("--since", since, "--skip-unknown", "--json")
    assert json.loads(done.stdout)["unknown"] == [f"{top}video"]
    assert json.loads(done.stdout)["skipped"] == [f"{top}notes", f"{top}old/0"]
    files.keep(top)
    assert undo("--since", since, "--skip-unknown").returncode == 0
    assert contents(files, top) == {"notes": b"good", "old/0": photos["0"]}


def test_copies_stay_if_an_original_s_name_is_taken(files, script, top, caplog):
    photos, since = store(files, top, 2, 10)
    move_as_s3_does(script, top, photos)
    files.write(f"{top}old/0", "later")
    assert files.undo(top, since, by="script", skip_changed=True) == 1
    assert contents(files, top) == {"old/0": b"later", "old/1": photos["1"], "new/0": photos["0"], "new/1": photos["1"]}
    assert "only copy" in caplog.text


def test_created_files_are_deleted_if_the_skipped_files_were_only_overwritten(files, script, top):
    _, since = store(files, top, 1, 10)
    script.write(f"{top}old/0", "bad")
    script.write(f"{top}junk", "bad")
    files.write(f"{top}old/0", "later")
    assert files.undo(top, since, by="script", skip_changed=True) == 1
    assert contents(files, top) == {"old/0": b"later"}


def test_a_file_does_not_come_back_under_the_name_of_a_folder_that_stays(files, script, top):
    files.write(f"{top}name", "file")
    _, since = store(files, top, 1, 10)
    script.delete(f"{top}name")
    script.write(f"{top}name/new", "created")
    script.delete(f"{top}old/0")
    files.write(f"{top}old/0", "later")
    assert files.undo(top, since, by="script", skip_changed=True) == 0
    assert contents(files, top) == {"name/new": b"created", "old/0": b"later"}


@pytest.mark.parametrize("has_rule", [False, True])
def test_a_revert_that_skips_an_original_deletes_copies_only_if_a_rule_keeps_them(server, files, top, has_rule):
    files.keep(top)
    photos, since = store(files, top, 2, 10)
    move_as_s3_does(files, top, photos)
    files.purge(f"{top}old/0")
    if not has_rule:
        files.stop_keeping(top)
    done = invoke("fs", "--servers", server.servers[0], "revert", "-r", top, "--at", str(since - 1), "--skip-unknown")
    assert done.returncode == 0
    left = {} if has_rule else {f"new/{name}": content for name, content in photos.items()}
    assert contents(files, top) == {"old/1": photos["1"], **left}
    assert (f"not changed: {top}new/0" in done.stderr.decode()) is not has_rule


def test_an_excluded_file_does_not_count_as_skipped(files, top, undo):
    photos, since = store(files, top, 2, 10)
    move_as_s3_does(files, top, photos)
    assert undo("--since", since, "--exclude", "old/0").returncode == 0
    assert contents(files, top) == {"old/1": photos["1"]}


@pytest.mark.parametrize("batch_files", [1, 500])
def test_copies_stay_if_an_original_s_name_is_taken_during_the_undo(files, top, monkeypatch, batch_files):
    files.keep(f"{top}old/")  # The history supplies only one batch.
    monkeypatch.setattr(batches, "BATCH_FILES", batch_files)
    photos, since = store(files, top, 3, 10)
    move_as_s3_does(files, top, photos)
    plan = run(plan_undo(files.session, Mistake(top.encode(), since)))
    files.write(f"{top}old/2", "later")
    assert run(Undo(files.session, plan, skips_changed=True).run()) == 2
    assert {*contents(files, top).values()} == {*photos.values(), b"later"}


def test_a_folder_s_marker_comes_back_if_only_a_file_in_it_changes_during_the_undo(files, top):
    since = files.write(f"{top}folder/", b"") + 1
    files.delete(f"{top}folder/")
    files.write(f"{top}folder/changed", "bad")
    files.write(f"{top}junk", "bad")
    plan = run(plan_undo(files.session, Mistake(top.encode(), since)))
    files.write(f"{top}folder/changed", "later")
    assert run(Undo(files.session, plan, skips_changed=True).run()) == 2
    assert contents(files, top) == {"folder/": b"", "folder/changed": b"later"}


@pytest.mark.parametrize(("count", "has_rule", "is_final"), [(2, False, False), (4, False, True), (4, True, False)])
def test_a_dry_run_says_if_the_removed_content_can_t_come_back(files, top, undo, count, has_rule, is_final):
    if has_rule:
        files.keep(top)
    since = files.status()["version"] + 1
    store(files, top, count, PHOTO_BYTES)
    assert (b"can't all be brought back" in undo("--since", since, "--dry-run").stderr) is is_final
    assert undo("--since", since).returncode == (2 if is_final else 0)
    assert len(files.list(top)) == (count if is_final else 0)
    assert (b"that can't be undone" in undo("--since", since, "--yes").stderr) is is_final
    assert not files.list(top)


def test_the_advised_rule_lets_a_refused_undo_lose_nothing(files, top, undo):
    since = files.status()["version"] + 1
    photos, _ = store(files, top, 4, PHOTO_BYTES)
    with pytest.raises(DataLossError, match="allow_loss") as refusal:
        files.undo(top, since)
    assert refusal.value.paths == [f"{top}old/{name}" for name in photos]
    assert b"set a retention rule" in undo("--since", since).stderr
    files.keep(top)
    assert files.undo(top, since) == len(photos)
    for number, content in enumerate(photos.values()):
        assert files.read(f"{top}old/{number}", version=since + number).content == content


def test_reverting_one_file_beyond_the_history_takes_consent(server, files, top):
    name = f"{top}video"
    old = files.write(name, "draft")
    files.write(name, bytes(2 * HISTORY_BYTES))
    with pytest.raises(DataLossError):
        files.revert(name, old)
    command = "fs", "--servers", server.servers[0], "revert", name, "--version", str(old)
    assert invoke(*command).returncode == 2
    assert files.stat(name).size_bytes == 2 * HISTORY_BYTES
    assert invoke(*command, "--yes").returncode == 0
    assert files.read(name).text == "draft"


def test_a_move_over_a_file_stays_if_the_source_s_name_is_taken(files, script, top):
    files.write(f"{top}new/0", "replaced")
    photos, since = store(files, top, 1, 10)
    move_as_s3_does(script, top, photos)
    files.write(f"{top}old/0", "later")
    assert files.undo(top, since, by="script", skip_changed=True) == 0
    assert contents(files, top) == {"old/0": b"later", "new/0": photos["0"]}


def test_a_period_from_before_the_rule_is_answered_with_a_later_one(files, top, undo):
    since = files.write(f"{top}a", "first")
    for _ in range(60):
        with files.transaction() as changes:
            for number in range(500):
                changes.write(f"busy{number}", bytes(100))
    files.keep(top)
    files.write(f"{top}a", "bad")
    refusal = undo("--since", since).stderr
    later = re.search(rb"only if the mistake began at version (\d+) or later, use --since \1", refusal)[1]
    assert undo("--since", later.decode()).returncode == 0
    assert contents(files, top) == {"a": b"first"}


def test_only_a_file_that_had_an_expiry_gets_one(files, top, undo):
    files.write(f"{top}permanent", "1")
    files.write(f"{top}touched", "2")
    files.touch(f"{top}touched", 1000)
    since = files.status()["version"] + 1
    files.delete_all(top)
    assert b"without an expiry" not in undo("--since", since).stderr
    assert [each.text_name for each in files.list(top) if each.expires_in_seconds] == [f"{top}touched"]


def test_a_bucket_s_settings_are_named_as_lost(server, files):
    since = files.write("site/", b"") + 1
    files.delete("site/")
    done = invoke("fs", "--servers", server.servers[0], "undo", "site/", "--since", str(since))
    assert b"site/: if S3 deleted this bucket, its policy" in done.stderr
