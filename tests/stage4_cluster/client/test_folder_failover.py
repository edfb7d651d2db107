"""``rm -r``, ``mv`` and ``cp -r`` change each file exactly once if files vanish and the leader is killed."""

import json

import pytest

from fileserver import testing
from fileserver.cli import fs
from fileserver.cli.fs_commands.files import bulk_job
from fileserver.client import Client
from fileserver.client.core.connection import Connection
from fileserver.client.core.failures import NoReplyError

pytestmark = pytest.mark.full

NAMES = [f"from/{number:03}" for number in range(600)]
VANISHING = NAMES[:500:50]
SURVIVORS = [name for name in NAMES if name not in VANISHING]
REPLIES_BEFORE_CRASH = 120


def disrupt(monkeypatch, cluster, client):
    """Delete files just before the first transaction, and kill the leader amid its replies to the next batch.

    Return a list that receives the id of the killed server.
    """
    exchange = Connection.exchange
    receive_reply = Connection.receive_reply
    doomed = list(VANISHING)
    killed = []
    replies = 0

    def delete_first(connection, calls, *seconds):
        if getattr(calls[0].request, "is_transaction", False):
            while doomed:
                client.delete(doomed.pop())
        if len(calls) > REPLIES_BEFORE_CRASH:
            monkeypatch.setattr(Connection, "exchange", exchange)
            monkeypatch.setattr(Connection, "receive_reply", crash_midway)
        return exchange(connection, calls, *seconds)

    async def crash_midway(connection, *seconds):
        nonlocal replies
        reply = await receive_reply(connection, *seconds)
        replies += 1
        if replies < REPLIES_BEFORE_CRASH:
            return reply
        monkeypatch.setattr(Connection, "receive_reply", receive_reply)
        killed.append(cluster.leader())
        cluster.kill(*killed)
        # The other replies may already be buffered. Drop them, so that applied changes are always sent again.
        raise NoReplyError("the connection was reset")

    monkeypatch.setattr(Connection, "exchange", delete_first)
    return killed


@pytest.mark.parametrize(
    ("command", "left", "created", "changes_per_file"),
    [("rm -r from", [], [], 1), ("mv from to", [], SURVIVORS, 2), ("cp -r from to", SURVIVORS, SURVIVORS, 1)],
    ids=["rm", "mv", "cp"],
)
def test_each_file_is_changed_and_reported_once(monkeypatch, capfd, command, left, created, changes_per_file):
    monkeypatch.setattr(bulk_job, "BY_PREFIX_FILES_MAX", 100)  # Only large folders are changed in parts.
    with testing.cluster(3) as cluster, Client(cluster.servers) as client:
        with client.transaction() as transaction:
            for name in NAMES:
                transaction.write(name, name)
        before = client.stat(NAMES[-1]).version
        killed = disrupt(monkeypatch, cluster, client)

        with pytest.raises(SystemExit) as exited:
            fs.main(["--servers", ",".join(cluster.servers), *command.split(), "--json"])

        assert killed
        assert exited.value.code == 0
        assert [json.loads(line)["name"] for line in capfd.readouterr().out.splitlines()] == SURVIVORS
        assert [each.path for each in client.list("from/")] == left
        assert [each.path for each in client.list("to/")] == [name.replace("from/", "to/") for name in created]
        changes = client.write("marker", "") - before - 1
        assert changes == len(VANISHING) + changes_per_file * len(SURVIVORS)
