"""What is checked before a local cluster starts."""

import os
import socket
import subprocess
import traceback
from pathlib import Path

import attrs
import pytest

from fileserver.cli.start_cluster import new_cluster
from fileserver.config import Address, load_config
from fileserver.local_cluster.directory import RequestedCluster, Unusable, last_line, prepare
from tests.support.ports import free_cluster


def test_preparing_a_new_directory_and_the_same_again(tmp_path: Path) -> None:
    directory = tmp_path / "new" / "data"
    config = free_cluster(2)
    assert prepare(directory, RequestedCluster(), lambda _: config) == config
    assert sorted(path.name for path in directory.iterdir()) == ["cluster.json", "server-1", "server-2"]
    assert load_config(directory / "cluster.json") == config
    again = prepare(directory, RequestedCluster(), lambda _: pytest.fail("created again"))
    assert again == config


def test_a_cluster_moves_to_another_port_with_all_its_settings(tmp_path: Path) -> None:
    config = attrs.evolve(free_cluster(2), heartbeat_us=70_000)
    prepare(tmp_path, RequestedCluster(), lambda _: config)
    elsewhere = free_cluster(2)
    request = RequestedCluster(None, None, elsewhere.servers[0].client.port)
    moved = prepare(tmp_path, request, new_cluster)
    assert moved == attrs.evolve(config, servers=elsewhere.servers)
    assert load_config(tmp_path / "cluster.json") == moved


def test_edited_addresses_are_kept_if_the_first_one_stays(tmp_path: Path) -> None:
    config = free_cluster(2)
    first, second = config.servers
    config = attrs.evolve(
        config, servers=(first, attrs.evolve(second, client=Address("localhost", second.client.port)))
    )
    prepare(tmp_path, RequestedCluster(), lambda _: config)
    assert prepare(tmp_path, RequestedCluster(2, *attrs.astuple(first.client)), new_cluster) == config


def test_a_port_in_use_is_found_before_anything_is_created(tmp_path: Path) -> None:
    config = free_cluster(3)
    taken = config.servers[2].peer
    said = rf"port {taken.port} is in use \(peer port of server 3\)"
    with socket.create_server((taken.host, taken.port)), pytest.raises(Unusable, match=said):
        prepare(tmp_path, RequestedCluster(), lambda _: config)
    assert list(tmp_path.iterdir()) == []


def test_an_existing_cluster_gets_s3_ports_if_they_are_free(tmp_path: Path) -> None:
    config = prepare(tmp_path, RequestedCluster(), lambda _: free_cluster(2))
    wanted = [Address("127.0.0.1", server.client.port + 300) for server in config.servers]
    said = rf"port {wanted[1].port} is in use \(S3 port of server 2\)"
    with socket.create_server(attrs.astuple(wanted[1])), pytest.raises(Unusable, match=said):
        prepare(tmp_path, RequestedCluster(s3=True), new_cluster)
    assert load_config(tmp_path / "cluster.json") == config
    prepare(tmp_path, RequestedCluster(s3=True), new_cluster)
    assert [server.s3 for server in load_config(tmp_path / "cluster.json").servers] == wanted


def test_an_unwritable_log_is_reported(tmp_path: Path) -> None:
    (tmp_path / "server-2" / "server.log").mkdir(parents=True)
    with pytest.raises(Unusable, match=r"server-2/server\.log: Is a directory"):
        prepare(tmp_path, RequestedCluster(), lambda _: free_cluster(2))


def test_an_unreadable_pid_file_is_reported(tmp_path: Path) -> None:
    config = free_cluster(2)
    prepare(tmp_path, RequestedCluster(), lambda _: config)
    pid = tmp_path / "server-2" / "pid"
    pid.symlink_to(pid)
    with pytest.raises(Unusable, match=rf"{pid}: Too many levels of symbolic links"):
        prepare(tmp_path, RequestedCluster(), lambda _: config)


def test_the_last_line_of_a_log_or_why_it_is_not_writable(tmp_path: Path) -> None:
    log_file = tmp_path / "server.log"
    log_file.write_text("all is well\nthe disk failed\n")
    assert last_line(log_file) == "the disk failed"
    command = ["mount", "--bind", "-o", "ro", str(tmp_path), str(tmp_path)]
    if os.geteuid() != 0 or subprocess.run(command, capture_output=True, check=False).returncode != 0:
        pytest.skip("needs to mount file systems, which takes root")
    try:
        assert last_line(log_file) == f"{log_file}: Read-only file system"
    finally:
        subprocess.run(["umount", str(tmp_path)], check=True)


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize("depth", [1, 3])
@pytest.mark.parametrize("more", ["", "\n\n  details\nhint: replace it"])
def test_a_crash_is_reported_by_the_error_inside_its_group(tmp_path: Path, count: int, depth: int, more: str) -> None:
    with pytest.raises(OSError, match="disk") as raised:
        raise OSError(f"the disk failed{more}") from KeyError("an earlier error")
    group = ExceptionGroup("from a nursery", [raised.value] * count)
    for _ in range(depth - 1):
        group = ExceptionGroup("from a nursery", [group])
    log_file = tmp_path / "server.log"
    log_file.write_text("".join(traceback.format_exception(group)))
    assert last_line(log_file) == "OSError: the disk failed"
