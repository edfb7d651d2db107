"""A real server warns of a rule that would fill its memory."""

import json
import re
import resource
import time
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.testing import cluster
from tests.support.programs import invoke


@pytest.mark.slow
@pytest.mark.linux("/proc")
@pytest.mark.timeout(200)
def test_health_names_a_growing_folder_but_only_to_admins():
    with cluster() as servers, Client(servers.servers, auth=servers.operator) as client:
        pid = int((servers.directory / "server-1" / "pid").read_text())
        size_bytes = 1024 * int(re.search(r"VmSize:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1])
        resource.prlimit(pid, resource.RLIMIT_AS, (2 * (size_bytes + (100 << 20)),) * 2)
        client.keep("", days=30, lock=True)

        def health_once_warned():
            while not client.status()["problems"]:
                with client.transaction() as changes:
                    for number in range(40):
                        changes.write(f"sessions/{number}", "x" * 3000)
                time.sleep(0.1)
            done = invoke("fs", "--servers", str(servers.servers[0]), "health", "--json")
            assert done.returncode == 0
            return "\n".join(json.loads(done.stdout)["warnings"])

        assert re.search(r"would fill the memory.*--unlock.*\n.*for all files.*in sessions/", health_once_warned())
        client.users.add("admin", admin=[""])
        client.users.remove("anyone")
        assert "sessions" not in health_once_warned()
        while client.status()["problems"]:
            time.sleep(0.5)
