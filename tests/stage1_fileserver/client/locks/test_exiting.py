"""A process that exits normally does so at once and quietly, and leaves no lease behind."""

import subprocess
import sys

import pytest

from fileserver.client import Client
from tests.support.without_raft import ROOT, server_without_raft

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("new_processes")]

HEAD = """
import atexit, os, sys, threading, time
from fileserver.client import Client
client = Client(sys.argv[1])
"""
CAMPAIGNS = """
atexit.register(lambda: print(len(client.list())))
def lead(term):
    while True:
        term.check()
        time.sleep(0.001)
for count in 1, 2:
    threading.Thread(target=lambda: client.campaign("job", "a", lead, lease_seconds=600), daemon=True).start()
    while len(client.list()) < count:
        time.sleep(0.01)
"""
GENERATOR = """
def rows():
    with client.lock("lock", lease_seconds=600), client.announce("service", "a", lease_seconds=600):
        with client.mirror("config/"), client.watch("config/"):
            yield
report = rows()
next(report)
print(len(client.list()))
"""
FORK = """
announcement = client.announce("service", "a", lease_seconds=600)
announcement.__enter__()
if not os.fork():
    sys.exit()
os.wait()
print(len(client.list()))
"""


@pytest.mark.parametrize(
    ("code", "leases"), [(CAMPAIGNS, 2), (GENERATOR, 2), (FORK, 1)], ids=["campaigns", "generator", "fork"]
)
def test_leases_last_until_the_exit_and_no_longer(code, leases):
    with server_without_raft() as server, Client(server.servers) as client:
        command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", HEAD + code, *server.servers]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=True)
        assert done.stderr == ""
        assert int(done.stdout) == leases
        # A lock's release is only attempted, since a late reply needs parts of Python that are gone by then.
        assert {file.path for file in client.list()} <= {"lock"}
