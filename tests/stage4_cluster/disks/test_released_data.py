"""Data directories of earlier releases can still be opened: archives from make_released_data.py, and new ones."""

from __future__ import annotations

import hashlib
import json
import shutil
import time
from collections.abc import Awaitable, Callable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import attrs
import pytest
import trio

from fileserver.client import Client, ClientError, DeniedError, UnknownPastError
from fileserver.client.access.users import is_current_secret
from fileserver.client.results import ruled
from fileserver.client.session import rule_set_in, run
from fileserver.model.commands import Command, Proposal, SetLegalHold, SetObjectLock, SetRetention, SetWebhook
from fileserver.model.keeping.kept import RetentionMode
from fileserver.model.queries import ListCopyRecords, ListRules
from fileserver.model.versions import RELEASED_VERSION, SUPPORTED_VERSION
from fileserver.store.tables.files.packing_limits import PackingLimits
from tests.support.accounts import set_user, signed_in
from tests.support.clusters import (
    QUICK_ELECTIONS,
    ROOT,
    MakeCluster,
    ProcessCluster,
    eventually,
    noise,
    program_command,
    program_environment,
    run_program,
)
from tests.support.dates import date_of_upgrade
from tests.support.disks.blobs import blobs_of
from tests.support.kept_versions import kept_versions_in, use_kept_versions
from tests.support.line_client import change, connected
from tests.support.public_clients import NAME, PublicCa
from tests.support.released_data import ARCHIVES, unpack

pytestmark = [pytest.mark.in_every_sample, pytest.mark.spread]

RELEASED_ONLY = {"QUINTET_UNRELEASED": "0"}
WITH_OPEN_VERSION = {"QUINTET_UNRELEASED": "1"}
BUILDS_OF_0_8 = ["release_0_8", "release_0_8_with_fixes"]
BUILDS_OF_0_9 = ["release_0_9", "main_after_0_9"]
SINCE_0_9 = [*BUILDS_OF_0_9, "release_0_10", "release_0_11", "release_0_12", "release_0_13"]
SINCE_0_8 = [*BUILDS_OF_0_8, *SINCE_0_9]

WHENS = (b"before", b"after")
"""Changes are made before a snapshot, and after it."""
TEST_SECONDS_MAX = 120
CLOCK_SAVED_EVERY_SECONDS = 1
SETTINGS = {"snapshot_log_bytes": 300_000, **QUICK_ELECTIONS}


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name.partition(".")[0])
async def test_released_data_opens(make_cluster: MakeCluster, archive: Path) -> None:
    cluster = make_cluster(nodes=3)
    configuration = cluster.config_file.read_text()
    unpack(archive, cluster.directory)
    cluster.config_file.write_text(configuration)
    expected = json.loads((cluster.directory / "expected.json").read_text())
    files = expected["files"]
    started = int(time.time())
    await cluster.start()
    upgraded = await date_of_upgrade(cluster, [*files])
    assert started <= upgraded <= time.time()
    for server_id in cluster.ids:
        async with connected(cluster.port(server_id)) as client:
            assert list(await client.list()) == list(files)
            for name, (version, size_bytes, digest, seconds_left) in files.items():
                file = await client.read(name)
                assert file is not None
                assert (file.version, file.size_bytes) == (version, size_bytes), name
                assert hashlib.sha256(file.content).hexdigest() == digest, name
                if seconds_left:
                    # The cluster's clock doesn't advance while all servers are down.
                    latest = seconds_left + CLOCK_SAVED_EVERY_SECONDS
                    assert seconds_left - TEST_SECONDS_MAX < file.seconds_left <= latest, name
                else:
                    assert file.seconds_left == 0, name
            assert (await client.status())["version"] == expected["version"]
    async with connected(cluster.port(1)) as client:
        assert await client.write("new", b"") == expected["version"] + 1
    await cluster.stop(*cluster.ids)
    await cluster.start()
    assert await date_of_upgrade(cluster, [*files]) == upgraded
    await cluster.same_everywhere()


async def upgrade_and_restore(
    make_cluster: MakeCluster, cluster: ProcessCluster, backup: Path, check: Callable[[ProcessCluster], Awaitable[None]]
) -> None:
    """Upgrade a cluster, restore its backup into a new one, and call ``check`` with that.

    This happens without the open cluster version and with it, each time from the directory that the release has left.
    """
    await cluster.stop(1)
    written = shutil.copytree(cluster.place(1), cluster.directory.with_name("written"))
    cluster.checkout = ROOT
    for variables in (RELEASED_ONLY, WITH_OPEN_VERSION):
        print("opening the data with", variables)  # noqa: T201 - pytest shows this for a failure
        restored = make_cluster(1, **QUICK_ELECTIONS)
        cluster.variables = restored.variables = variables
        cluster.launch(1)
        await restored.start()
        done = run_program("fs", "--servers", f"127.0.0.1:{restored.port(1)}", "restore", backup)
        assert done.returncode == 0, done.stderr
        await cluster.leader()
        await check(restored)
        await restored.stop(1)
        await cluster.stop(1)
        cluster.check_logs()
        shutil.rmtree(cluster.place(1))
        shutil.copytree(written, cluster.place(1))


async def use_every_feature(cluster: ProcessCluster, when: str) -> None:
    """Make changes of each kind that release 0.2.0 has."""
    async with signed_in(cluster, "operator") as client:
        await client.write(f"{when}/edited", b"first")
        await client.write(f"{when}/edited", noise(1, 200_000))
        await client.append(f"{when}/log", b"line")
        await client.send(b"flags 42 " + change("write", f"{when}/flagged", b"7"))
        await client.send(b"begin\r\n%bcommit\r\n" % change("write", f"{when}/together", b"1"))
        await client.send(f"once {when} 1 ".encode() + change("append", f"{when}/log", b"once"))
        await client.send(set_user("add-user", when, "admin") + f"set-quota 0 9 {when}/\r\n".encode())
        assert {reply.split()[0] for reply in await client.replies(7)} == {b"OK", b"QUEUED"}


async def use_features_of_release_0_3(cluster: ProcessCluster, when: str) -> None:
    """Make changes that need cluster version 2: attributes, long paths, shared blobs, multipart uploads and keys."""
    uploads = f"{when}/joined", f"unfinished/{when}"  # No quota counts the second, which a backup omits.
    requests = [
        f'attributes 9\r\n{{"a":"b"}}\r\nwrite {when}/{"long%20" * 60} 1\r\nx',
        f"copy {when}/edited {when}/copy",
        f"append {when}/copy 4\r\ntail",
        f"rename {when}/copy {when}/renamed",
        *(f"upload-begin {name} id" for name in uploads),
        *(f"upload-copy {when}/edited * 5 150000 {name} id 1" for name in uploads),
        f"upload-complete {when}/joined id 1 1\r\n1",
        f"copy {when}/edited {when}/deleted",
        f"delete {when}/deleted",
        f"set-key {when} 16\r\n0123456789abcdef",
    ]
    async with signed_in(cluster, "operator") as client:
        for request in (f"set-quota 0 20 {when}/", *requests):
            assert (await client.ask(f"{request}\r\n".encode())).startswith(b"OK"), request


async def everything_in(cluster: ProcessCluster, *, with_past: bool) -> list[bytes]:
    """Return what clients can see, without the parts that depend on the time or on the last version."""
    async with signed_in(cluster, "before") as client:
        seen = [await client.ask(request) for request in (b"list\r\n", b"users\r\n", b"quotas\r\n")]
        seen += [await client.ask(f"read {name}\r\n".encode()) for name in await client.list()]
        if with_past:
            last = (await client.status())["version"]
            seen += [await client.ask(b"entry %d\r\n" % version) for version in range(1, last + 1)]
    if with_past:
        async with signed_in(cluster, "operator") as client:
            seen += [await client.ask(f"once {when} 1 delete x\r\n".encode()) for when in ("before", "after")]
    async with connected(cluster.port(1) + 200) as memcached:
        await memcached.send(b"get before/flagged after/flagged\r\n")
        return [*seen, *await memcached.replies(5)]


async def details_in(cluster: ProcessCluster, *, with_uploads: bool) -> list[bytes]:
    async with signed_in(cluster, "before") as client:
        seen = [await client.ask(f"info {name}\r\n".encode()) for name in await client.list()]
        if with_uploads:
            seen += [(await client.ask(b"parts unfinished/%b id 9\r\n" % when)).splitlines()[2] for when in WHENS]
    return seen


@pytest.mark.parametrize(
    "release", ["release_0_2", "release_0_3", "release_0_4", "release_0_5", "release_0_6", "release_0_7", *SINCE_0_8]
)
async def test_a_cluster_and_a_backup_of_an_earlier_release_open(
    make_cluster: MakeCluster, release: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    cluster, has_details = make_cluster(1, **SETTINGS), release != "release_0_2"
    cluster.checkout = checkout = request.getfixturevalue(release)
    cluster.variables = RELEASED_ONLY
    await cluster.start()
    for when in WHENS:
        await use_every_feature(cluster, when.decode())
        if has_details:
            await use_features_of_release_0_3(cluster, when.decode())
        async with connected(cluster.port(1)) as client:
            while "snapshot made" not in cluster.log(1):
                await client.write("filler", noise(2, 50_000))
    details = await details_in(cluster, with_uploads=True) if has_details else []
    whole, present = await everything_in(cluster, with_past=True), await everything_in(cluster, with_past=False)
    assert b"VALUE before/flagged 42 1\r\n" in present
    await trio.run_process(
        program_command("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "backup", tmp_path / "backup"),
        env=program_environment(checkout) | {"QUINTET_USER": "before", "QUINTET_TOKEN": "token-of-before"},
        capture_stdout=True,
    )

    async def check(restored: ProcessCluster) -> None:
        for is_restart in (False, True):  # The second start finds the raised cluster version.
            if is_restart:
                await cluster.stop(1)
                await cluster.start(1)
            assert await everything_in(cluster, with_past=True) == whole
            assert not has_details or await details_in(cluster, with_uploads=True) == details

        assert await everything_in(restored, with_past=False) == present
        if has_details:
            found = await details_in(restored, with_uploads=False)
            assert without_identities(found) == without_identities(details[: -len(WHENS)])
        check_partial_restore(restored, tmp_path / "backup")

    await upgrade_and_restore(make_cluster, cluster, tmp_path / "backup", check)


def check_partial_restore(restored: ProcessCluster, backup: Path) -> None:
    """Check that ``restore --only`` brings back the same files as the whole restore did."""
    address = f"127.0.0.1:{restored.port(1)}"
    done = run_program("fs", "--servers", address, "restore", backup, "--only", "after/", "--into", "again/")
    assert done.returncode == 0, done.stderr
    with Client(address) as client:
        whole, partial = (
            {
                it.name.removeprefix(folder): (client.read(it.name).content, client.info(it.name).attributes)
                for it in client.list(folder)
            }
            for folder in (b"after/", b"again/")
        )
    assert partial == whole != {}


def without_identities(replies: list[bytes]) -> list[dict[str, object]]:
    """Parse replies to ``info``. Backups before release 0.5.0 don't contain identities."""
    return [json.loads(reply.splitlines()[1]) | {"identity": None} for reply in replies]


@pytest.mark.parametrize(
    ("release", "backup_format"),
    [
        ("release_0_4", 3),
        *((each, 4) for each in ("release_0_5", "release_0_6", "release_0_7", *BUILDS_OF_0_8)),
        *((each, 5) for each in SINCE_0_9),
    ],
)
async def test_the_kept_versions_of_an_earlier_release_open(
    make_cluster: MakeCluster,
    release: str,
    backup_format: int,
    request: pytest.FixtureRequest,
    tmp_path: Path,
) -> None:
    def past_of(cluster: ProcessCluster) -> list[object]:
        with Client(f"127.0.0.1:{cluster.port(1)}") as client:
            rule_set = rule_set_in(run(client.session.call(ListRules(b""))))  # `Client.rules` needs 0.9.0.
            rules = [*map(ruled, rule_set.rules)]
            return [rules, *(kept_versions_in(client, folder) for folder in ("before/", "after/"))]

    cluster = make_cluster(1, **SETTINGS)
    cluster.checkout = checkout = request.getfixturevalue(release)
    cluster.variables = RELEASED_ONLY
    await cluster.start()
    with Client(f"127.0.0.1:{cluster.port(1)}") as client:
        use_kept_versions(client, "before/")
        while "snapshot made" not in cluster.log(1):
            client.write("filler", noise(2, 50_000))
        use_kept_versions(client, "after/")
    expected = past_of(cluster)
    command = program_command("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "backup", tmp_path / "backup")
    await trio.run_process(command, env=program_environment(checkout), capture_stdout=True)
    assert (tmp_path / "backup").read_bytes().startswith(b"quintet backup %d\n" % backup_format)

    async def check(restored: ProcessCluster) -> None:
        for is_restart in (False, True):  # The second start finds the raised cluster version.
            if is_restart:
                await cluster.stop(1)
                await cluster.start(1)
            assert past_of(cluster) == expected

        rules, *versions = past_of(restored)
        assert versions == expected[1:]
        for rule, old in zip(rules, expected[0], strict=True):  # Restored blobs have no unused parts to charge.
            assert attrs.evolve(rule, kept_bytes=old.kept_bytes) == old
            assert 0 <= old.kept_bytes - rule.kept_bytes < 100
        check_partial_restore(restored, tmp_path / "backup")

    await upgrade_and_restore(make_cluster, cluster, tmp_path / "backup", check)


TTL_SECONDS = 5000


def use_expiry(client: Client, folder: str) -> None:
    """Make the changes that need cluster version 7. Each file ends up with `TTL_SECONDS`."""
    client.keep(folder, allow_loss=True)  # The servers of 0.8.0 have no preview of the loss.
    client.increment(f"{folder}counter", -2, expires_in_seconds=TTL_SECONDS)
    client.increment(f"{folder}counter", 7)
    client.write(f"{folder}preserved", b"first", expires_in_seconds=TTL_SECONDS)
    client.write(f"{folder}preserved", b"second", keep_expiry=True)
    version = client.write(f"{folder}touched", b"content")
    client.touch(f"{folder}touched", TTL_SECONDS, version=version)
    client.write(f"{folder}deleted", b"secret", expires_in_seconds=TTL_SECONDS)
    client.delete(f"{folder}deleted")


def check_expiry(client: Client, folder: str) -> None:
    """Bring back the file that `use_expiry` has deleted, and check all of its files."""
    deleted = f"{folder}deleted"
    client.revert(deleted, min(each.version for each in client.versions(deleted)))
    for name, content in {"counter": b"5", "preserved": b"second", "touched": b"content", "deleted": b"secret"}.items():
        file = client.read(folder + name)
        assert file.content == content
        assert file.expires_in_seconds == pytest.approx(TTL_SECONDS, rel=0.1), name


@pytest.mark.parametrize("release", SINCE_0_8)
async def test_counters_and_recorded_ttls_of_an_earlier_release_open(
    make_cluster: MakeCluster, release: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    cluster = make_cluster(1, **SETTINGS)
    cluster.checkout = checkout = request.getfixturevalue(release)
    cluster.variables = RELEASED_ONLY
    await cluster.start()
    address = f"127.0.0.1:{cluster.port(1)}"
    with Client(address) as client:
        use_expiry(client, "in-snapshot/")
        while "snapshot made" not in cluster.log(1):
            client.write("filler", noise(2, 50_000))
        use_expiry(client, "in-log/")
    command = program_command("fs", "--servers", address, "backup", tmp_path / "backup")
    await trio.run_process(command, env=program_environment(checkout), capture_stdout=True)

    async def check(restored: ProcessCluster) -> None:
        for each in (cluster, restored):
            with Client(f"127.0.0.1:{each.port(1)}") as client:
                check_expiry(client, "in-snapshot/")
                check_expiry(client, "in-log/")

    await upgrade_and_restore(make_cluster, cluster, tmp_path / "backup", check)


@pytest.mark.slow
@pytest.mark.parametrize("release", ["release_0_5", "release_0_6", "release_0_7", *SINCE_0_8])
async def test_sealed_files_old_tokens_and_backup_directories_of_an_earlier_release_open(
    make_cluster: MakeCluster, release: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    cluster, restored = make_cluster(1, **SETTINGS), make_cluster(1)
    cluster.checkout = checkout = request.getfixturevalue(release)
    cluster.variables = RELEASED_ONLY
    await cluster.start()
    address, files = f"127.0.0.1:{cluster.port(1)}", {f"medium/{each}": noise(each, 20_000) for each in range(30)}
    with Client(address) as client:
        old_token = client.users.add("root", admin=[""])
    with Client(address, auth=("root", old_token)) as client:
        tokens = old_token, client.users.new_token("root", keep_old_seconds=3600)
        job = {"QUINTET_USER": "job", "QUINTET_TOKEN": client.users.add("job", backup=True, backup_keys=True)}
        client.users.new_key("root")
        client.users.remove("anyone")
        for names in ([*files][:20], [*files][20:]):  # The second backup links the files of the first.
            for name in names:
                client.write(name, files[name])
            command = program_command("fs", "--servers", address, "backup", "--with-keys", "--into", tmp_path / "all")
            await trio.run_process(command, env=program_environment(checkout) | job, capture_stdout=True)
        # Up to twice `snapshot_log_bytes` count as a burst, which would be sealed only after twenty seconds.
        client.write("beyond the burst", noise(30, 20_000))

    async def has_sealed() -> bool:
        return any(path.is_file() for path in (cluster.place(1) / "content").rglob("*"))

    await eventually("content is sealed", has_sealed)
    await cluster.stop(1)
    cluster.checkout = ROOT
    cluster.variables = {}
    await cluster.start(1)
    await restored.start()
    done = run_program("fs", "--servers", f"127.0.0.1:{restored.port(1)}", "restore", tmp_path / "all/latest")
    assert done.returncode == 0, done.stderr
    assert "1 secret key" in done.stdout
    (tmp_path / "token").write_text(tokens[1])
    users = run_program("fs", "--servers", address, "--user", "root", "--token-file", tmp_path / "token", "users")
    assert ("root token set unknown" in users.stdout) == (release == "release_0_5")
    for port in (cluster.port(1), restored.port(1)):
        for token in tokens:
            with Client(f"127.0.0.1:{port}", auth=("root", token)) as client:
                assert {name: client.read(name).content for name in files} == files
        with Client(f"127.0.0.1:{port}", auth=("job", job["QUINTET_TOKEN"])) as client, pytest.raises(DeniedError):
            client.write("medium/0", b"")


def ask_http(cluster: ProcessCluster, method: str, target: str, headers: dict[str, str]) -> tuple[int, str]:
    """Send a request with a small body, and return the response's status and ETag."""
    with closing(HTTPConnection("127.0.0.1", cluster.port(1) + 100, timeout=30)) as http:
        http.request(method, target, b"once", headers)
        response = http.getresponse()
        return response.status, response.getheader("ETag")


def append_once(cluster: ProcessCluster, name: str) -> tuple[int, str]:
    return ask_http(cluster, "POST", f"/files/{name}?append", {"Idempotency-Key": name})


def lock_over_http(cluster: ProcessCluster, name: str) -> tuple[int, str]:
    """Take a lock as releases up to 0.12.0 could."""
    return ask_http(cluster, "PUT", f"/files/{name}?lock", {"Expires-In": str(TTL_SECONDS)})


def use_object_lock(client: Client, bucket: str) -> None:
    """Protect one kept version in each way, and leave one unprotected."""

    def change(command: Command) -> None:
        run(client.session.call(Proposal((command,))))

    client.keep(bucket)
    change(SetObjectLock(bucket.encode()))
    tomorrow_us = (int(time.time()) + 24 * 3600) * 10**6
    for key in ("governance", "compliance", "held", "free"):
        name = f"{bucket}{key}".encode()
        version = client.write(name, b"first")
        if key == "held":
            change(SetLegalHold(name, version, is_held=True))
        elif key != "free":
            change(SetRetention(name, version, int(RetentionMode[key.upper()]), tomorrow_us))
        client.write(name, b"second")


def check_object_lock(client: Client, bucket: str) -> None:
    for key in ("governance", "compliance", "held"):
        with pytest.raises(ClientError, match=r"protect|hold"):
            client.purge(bucket + key)
        assert len(client.versions(bucket + key)) == 2
    client.purge(f"{bucket}free")
    assert len(client.versions(f"{bucket}free")) == 1


def use_deadlines(client: Client, folder: str) -> int:
    """Delete a file that had a TTL, and one that got it later. Return a version at which the second was permanent."""
    client.keep(folder)
    client.write(f"{folder}expiring", b"", expires_in_seconds=TTL_SECONDS)
    version = client.write(f"{folder}touched", b"")
    client.write(f"{folder}later", b"")
    client.touch(f"{folder}touched", TTL_SECONDS)
    client.delete(f"{folder}expiring")
    client.delete(f"{folder}touched")
    return version


def check_deadlines(client: Client, folder: str, version: int) -> None:
    client.revert_all(folder, at=version)
    assert client.stat(f"{folder}expiring").expires_in_seconds == pytest.approx(TTL_SECONDS, rel=0.1)
    assert not client.stat(f"{folder}touched").expires_in_seconds


@pytest.mark.slow
async def test_packed_files_protection_receipts_locks_and_deadlines_of_an_earlier_release_open(
    make_cluster: MakeCluster, main_after_0_9: Path, tmp_path: Path
) -> None:
    cluster = make_cluster(1, **SETTINGS)
    cluster.checkout = main_after_0_9
    cluster.variables = RELEASED_ONLY
    await cluster.start()
    address = f"127.0.0.1:{cluster.port(1)}"
    thousands = range(PackingLimits().unpacked_min // 1000 + 1)
    folders = {f"many/{each}/": [b"%d %d" % (each, number) for number in range(1000)] for each in thousands}
    responses = {}
    lock_tags = {}
    instants = {}

    def use_features(folder: str) -> None:
        client.keep(folder, days=1, lock=True)
        client.write(f"{folder}file", b"protected")
        client.write(f"{folder}file", b"current")
        responses[folder] = append_once(cluster, f"{folder}log")
        use_object_lock(client, f"bucket-{folder}")
        instants[folder] = use_deadlines(client, f"deadlines-{folder}")
        status, lock_tags[folder] = lock_over_http(cluster, f"deadlines-{folder}lock")
        assert status == 201

    with Client(address) as client:
        for folder, contents in folders.items():
            with client.transaction() as transaction:
                for number, content in enumerate(contents):
                    transaction.write(f"{folder}{number:03}", content)
        use_features("in-snapshot/")
        snapshots = cluster.log(1).count("snapshot made")
        while cluster.log(1).count("snapshot made") < snapshots + 2:  # One may have begun already.
            client.write("filler", noise(2, 50_000))
        use_features("in-log/")
    command = program_command("fs", "--servers", address, "backup", tmp_path / "backup")
    await trio.run_process(command, env=program_environment(main_after_0_9), capture_stdout=True)

    async def check(restored: ProcessCluster) -> None:
        assert {folder: append_once(cluster, f"{folder}log") for folder in responses} == responses
        status = await eventually("a status", lambda: cluster.status(1))
        is_released = cluster.variables == RELEASED_ONLY
        assert status["cluster_version"] == (RELEASED_VERSION if is_released else SUPPORTED_VERSION)

        for each in (cluster, restored):
            with Client(f"127.0.0.1:{each.port(1)}") as client:
                for folder, contents in folders.items():
                    assert [file.content for file in client.read_all(folder)] == contents
                for folder in responses:
                    assert client.read(f"{folder}log").content == b"once"
                    with pytest.raises(ClientError, match="protect"):
                        client.purge(f"{folder}file")
                    check_object_lock(client, f"bucket-{folder}")
                    check_deadlines(client, f"deadlines-{folder}", instants[folder])
        with Client(address) as client:
            for folder, tag in lock_tags.items():  # The reverts have left the locks alone.
                lock = client.info(f"deadlines-{folder}lock")
                assert (f'"{lock.version}"', lock.attributes) == (tag, {"quintet-lock": "1"})

    await upgrade_and_restore(make_cluster, cluster, tmp_path / "backup", check)


@pytest.mark.slow
@pytest.mark.parametrize("is_in_snapshot", [False, True], ids=["in the log", "in a snapshot"])
async def test_the_domain_locks_and_records_of_an_earlier_release_open(
    make_cluster: MakeCluster, release_0_10: Path, tmp_path: Path, is_in_snapshot: bool
) -> None:
    cluster = make_cluster(1, **SETTINGS)
    cluster.checkout = release_0_10
    await cluster.start()
    address = f"127.0.0.1:{cluster.port(1)}"
    environment = program_environment(release_0_10)

    async def run_released_fs(*arguments: str | Path) -> None:
        command = program_command("fs", "--servers", address, *arguments)
        await trio.run_process(command, env=environment, cwd=tmp_path, capture_stdout=True)

    await run_released_fs("backup", "empty")
    PublicCa(tmp_path).files("domain")
    await run_released_fs("domain", NAME, "domain.chain", "domain.key")  # This causes a snapshot, so it comes first.
    await run_released_fs("restore", "empty")  # This records a date, and starts a copy record.
    with Client(address) as client:
        client.keep("kept/", days=1, lock=True)
        client.write("kept/file", b"protected")
        version = client.write("kept/file", b"current")
        assert lock_over_http(cluster, "kept/lock")[0] == 201
        token = client.users.add("root", admin=[""])
    with Client(address, auth=("root", token)) as client:
        revoked = client.users.add("app", read=["kept/"])
        client.users.new_token("app")
        snapshots = cluster.log(1).count("snapshot made")
        while is_in_snapshot and cluster.log(1).count("snapshot made") < snapshots + 2:  # One may have begun already.
            client.write("filler", noise(2, 50_000))
        status = client.status()
        (record,) = run(client.session.call(ListCopyRecords(True, b""))).records
    assert status["last_restore"]
    assert status["domain"]["name"] == NAME
    assert b"kept/file" in {each.name for each in record.changes}
    environment |= {"QUINTET_USER": "root", "QUINTET_TOKEN": token}
    await run_released_fs("backup", "--with-keys", "backup")

    async def check(restored: ProcessCluster) -> None:
        with Client(address, auth=("root", token)) as client:  # Backups omit these two.
            assert [*run(client.session.call(ListCopyRecords(True, b""))).records] == [record]
            assert client.status()["last_restore"] == status["last_restore"]

        for each in (cluster, restored):
            with Client(f"127.0.0.1:{each.port(1)}", auth=("root", token)) as client:
                assert client.revert_all("kept/", at=version) == 0
                assert client.info("kept/lock").attributes["quintet-lock"] == "1"
                with pytest.raises(ClientError, match="protect"):
                    client.purge("kept/file")
                with pytest.raises(ClientError, match="was revoked"):
                    run(is_current_secret(client.session, "app", revoked, is_key=False))
                (domain,) = client.status()["domains"]
                assert domain.items() >= status["domain"].items()
                assert domain["lifetime_seconds"] == 101 * 86_400

    await upgrade_and_restore(make_cluster, cluster, tmp_path / "backup", check)


@pytest.mark.slow
@pytest.mark.parametrize("is_in_snapshot", [False, True], ids=["in the log", "in a snapshot"])
async def test_the_names_restriction_and_purges_of_an_earlier_release_open(
    make_cluster: MakeCluster, release_0_11: Path, tmp_path: Path, is_in_snapshot: bool
) -> None:
    cluster = make_cluster(1, **SETTINGS)
    cluster.checkout = release_0_11
    await cluster.start()
    address = f"127.0.0.1:{cluster.port(1)}"
    with Client(address) as client:
        token = client.users.add("root", admin=[""])
    environment = program_environment(release_0_11) | {"QUINTET_USER": "root", "QUINTET_TOKEN": token}

    async def run_released_fs(*arguments: str | Path) -> None:
        command = program_command("fs", "--servers", address, *arguments)
        await trio.run_process(command, env=environment, cwd=tmp_path, capture_stdout=True)

    names = ["a.example.test", "b.example.test"]
    ca = PublicCa(tmp_path)
    for name in names:
        await run_released_fs("domain", name, *ca.files(name, f"DNS:{name}"))
    with Client(address, auth=("root", token)) as client:
        purged = client.write("overwritten", b"secret")
        overwrite = client.write("overwritten", b"harmless")
        client.purge("overwritten", purged)
        client.write("created", b"new")
        await run_released_fs("members", "restrict")
        snapshots = cluster.log(1).count("snapshot made")
        while is_in_snapshot and cluster.log(1).count("snapshot made") < snapshots + 2:  # One may have begun already.
            client.write("filler", noise(2, 50_000))
    await run_released_fs("backup", "--with-keys", "backup")

    async def check(restored: ProcessCluster) -> None:
        with Client(address, auth=("root", token)) as client:
            with pytest.raises(UnknownPastError):
                client.undo("overwritten", overwrite)
            assert client.undo("created", overwrite) == 1

        for each in (cluster, restored):
            with Client(f"127.0.0.1:{each.port(1)}", auth=("root", token)) as client:
                status = client.status()
                assert sorted(domain["name"] for domain in status["domains"]) == names
                assert status["members_restricted"]
                assert client.read("overwritten").content == b"harmless"

    await upgrade_and_restore(make_cluster, cluster, tmp_path / "backup", check)


@pytest.mark.slow
@pytest.mark.parametrize("is_in_snapshot", [False, True], ids=["in the log", "in a snapshot"])
async def test_the_webhooks_sealed_small_files_and_modes_of_an_earlier_release_open(
    make_cluster: MakeCluster, release_0_13: Path, tmp_path: Path, is_in_snapshot: bool
) -> None:
    cluster = make_cluster(1, **SETTINGS, content_memory_bytes=0)
    cluster.checkout = release_0_13
    await cluster.start()
    address = f"127.0.0.1:{cluster.port(1)}"
    small = b"x" + noise(1, 2000)

    async def is_sealed() -> bool:
        client.append("growing", b"x")  # Otherwise a sweep waits for ten seconds.
        return bool(blobs_of(cluster, 1))

    with Client(address) as client:
        client.write("b/small", small)
        await eventually("the small file is sealed", is_sealed, poll=0.2)
        client.write("private", b"first", attributes={"mode": "0100600"})
        position = client.write("private", b"second")
        webhook = SetWebhook(b"b/", b"a" * 32, epoch=1, version=position, only_if_missing=True)
        run(client.session.call(Proposal((webhook,))))
        snapshots = cluster.log(1).count("snapshot made")
        while is_in_snapshot and cluster.log(1).count("snapshot made") < snapshots + 2:  # One may have begun already.
            client.write("filler", noise(2, 50_000))
    command = program_command("fs", "--servers", address, "backup", tmp_path / "backup")
    await trio.run_process(command, env=program_environment(release_0_13), cwd=tmp_path, capture_stdout=True)

    async def check(restored: ProcessCluster) -> None:
        for each, positions in ((cluster, [position]), (restored, [])):  # Backups omit the records of webhooks.
            with Client(f"127.0.0.1:{each.port(1)}") as client:
                assert client.read("b/small").content == small
                assert client.read("private").content == b"second"
                assert client.info("private").attributes == {"mode": "0100600"}
                assert [record["version"] for record in client.status().get("webhooks", ())] == positions

    await upgrade_and_restore(make_cluster, cluster, tmp_path / "backup", check)
