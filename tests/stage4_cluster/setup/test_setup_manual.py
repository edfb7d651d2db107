"""docs/setup.md, on machines with networks of their own."""

import subprocess
import sys

import pytest

from lab.torture.network.namespaces import can_isolate
from tests.stage4_cluster.setup import follow_the_manual


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.usefixtures("new_processes")
def test_setting_up_replacing_growing_and_renewing(tmp_path):
    if not can_isolate():
        pytest.skip("network namespaces aren't available")
    command = [sys.executable, "-m", follow_the_manual.__name__, tmp_path]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True)
    assert done.stdout.splitlines() == [
        "three servers",
        "the first is replaced",
        "five servers",
        "certificates and a token are new",
        "a stolen machine is locked out",
    ]
