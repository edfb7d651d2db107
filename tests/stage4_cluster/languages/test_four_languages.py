"""Shell, Node, Go and Python share a counter, a list and a lock, while servers are killed and replies are dropped."""

import shutil
import signal
import sys
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import pytest

from fileserver.client import Client
from lab.bench.local import local_servers
from tests.stage4_cluster.languages.go_programs import build_go, needs_go
from tests.stage4_cluster.languages.lossy_proxy import lossy_proxy
from tests.support.clusters import READY_SECONDS, program_environment
from tests.support.processes import Process, state_of
from tests.support.programs import awaited

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(240),
    needs_go,
    *(pytest.mark.skipif(not shutil.which(it), reason=f"{it} isn't installed") for it in ("node", "curl")),
]

HERE = Path(__file__).parent
LOSS = 0.1


class Worker:
    def __init__(self, stack, directory, program, name, servers):
        self.name = name
        self._output = directory / name
        with self._output.open("w") as output:
            self.process = Process([*program, name, *servers], stdout=output, env=program_environment())
        stack.enter_context(self.process)
        stack.callback(self.process.kill)

    def reported(self, what):
        lines = self._output.read_text().split("\n")[:-1]
        return [value for kind, value in map(str.split, lines) if kind == what]

    def await_more(self, what):
        before = len(self.reported(what))
        awaited(lambda: len(self.reported(what)) > before, self.process)


def depose(client, holder, successor):
    """Freeze a holder between its read and its write, until a worker in another language has written."""
    client.write(f"freeze/{holder.name}", "now")
    awaited(lambda: state_of(holder.process.pid) == "T", holder.process)
    client.delete(f"freeze/{holder.name}")
    fenced = holder.reported("fenced")
    successor.await_more("deposited")  # This may be the late reply to an earlier deposit.
    successor.await_more("deposited")
    holder.process.send_signal(signal.SIGCONT)
    holder.await_more("listed")
    assert holder.reported("fenced") != fenced, "a stale holder wrote"


def test_no_update_is_lost_or_doubled_and_no_stale_holder_writes(tmp_path):
    go = [build_go(tmp_path / "module", (HERE / "worker.go").read_text())]
    with ExitStack() as stack:
        cluster = stack.enter_context(local_servers(3, tmp_path / "cluster"))
        client = stack.enter_context(Client(cluster.addresses, timeout_seconds=READY_SECONDS))
        client.write("balance", "0")
        proxies = [stack.enter_context(lossy_proxy(each.http.port, LOSS)) for each in cluster.config.servers]
        urls = [f"http://{proxy.address}" for proxy in proxies]
        addresses = [*map(str, cluster.addresses)]
        node = ["node", HERE / "worker.mjs"]
        python = [sys.executable, "-u", HERE / "worker.py"]
        in_shell = Worker(stack, tmp_path, ["bash", HERE / "worker.sh"], "shell", urls)
        in_node = Worker(stack, tmp_path, node, "node", urls[1:] + urls[:1])
        in_go = Worker(stack, tmp_path, go, "go", urls[::-1])
        in_python = Worker(stack, tmp_path, python, "python", addresses)
        workers = [in_shell, in_node, in_go, in_python]

        for holder, successor in pairwise([*workers, in_shell]):
            depose(client, holder, successor)
        leader = cluster.leader()
        cluster.kill(leader)
        for worker in workers:
            worker.await_more("deposited")
        cluster.launch(leader)
        cluster.kill(*cluster.ids)
        cluster.launch(*cluster.ids)
        for worker in workers * 2:
            worker.await_more("deposited")
        last_watched = client.write("stop", "now")
        assert [worker.process.wait() for worker in workers] == [0] * len(workers)

        def reported(what):
            return [value for worker in workers for value in worker.reported(what)]

        assert sum(proxy.dropped for proxy in proxies) > 10
        assert sorted(map(int, reported("counted"))) == [*range(1, int(client.read("counter").text) + 1)]
        assert sorted(client.read("list").text.split()) == sorted(reported("listed"))
        assert client.read("tokens").text.split() == sorted(reported("deposited"), key=int)
        assert int(client.read("balance").text) == len(reported("deposited"))
        for worker in (in_node, in_go):
            assert [*map(int, worker.reported("saw"))] == [*range(1, last_watched + 1)]
