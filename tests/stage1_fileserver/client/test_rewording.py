"""Programs decide by the code of an error, whatever its text is."""

import pytest

from fileserver.cli.fs_commands.backups.reporting import Bar, told_how_far
from fileserver.client import BadRequestError, Client, IncompleteError
from fileserver.local_cluster.readiness import why_no_leader
from tests.support.scripted_server import Script, in_thread, scripted


async def test_damaged_content_fails_only_its_own_file(tmp_path):
    damaged = b"ERR_INTERNAL:content_damaged not applied: other words\r\n"
    listing = b"LIST 10\r\nf/a 1 2 0\n\r\n"
    async with scripted(Script(listing, listing, damaged)) as servers:
        with Client(servers, retry=False) as client, pytest.raises(IncompleteError, match=r"f/a: .*other words"):
            await in_thread(lambda: client.get("f/", tmp_path))


async def test_a_copy_points_to_the_limit_of_the_other_cluster():
    bar = Bar("copying")
    bar.start(1)
    async with scripted(Script(b"ERR_CMD_ERR:content_too_large other words\r\n")) as servers:
        with Client(servers) as client, pytest.raises(BadRequestError, match="see max_file_bytes"), told_how_far(bar):
            await in_thread(lambda: client.write("a", "12"))


def test_a_cluster_that_is_not_ready_says_why():
    status = {"leader": None, "failure": "other words", "failure_code": "no_leader_no_data"}
    assert why_no_leader({1: status}) == "server 1 can't serve: other words"
