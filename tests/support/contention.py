"""Runs a program while somebody else holds its lock."""

import subprocess

from tests.support.processes import Process
from tests.support.programs import awaited


def run_behind_holder(client, lock, command, **options):
    """Check that a program queues for a lock, changes nothing meanwhile, and then succeeds. Return its output."""
    queue = f"{lock}.waiting-"

    def versions():
        return {file.path: file.version for file in client.list() if not file.path.startswith(queue)}

    version = client.cas(lock, 0, "somebody else", expires_in_seconds=600, attributes={"quintet-lock": "1"})
    before = versions()
    with Process(command, stdout=subprocess.PIPE, text=True, **options) as process:
        try:
            awaited(lambda: client.list(queue), process)
            assert versions() == before
            client.delete(lock, version)
            output, _ = process.communicate(timeout=60)
        finally:
            process.kill()
    assert process.returncode == 0, output
    assert not client.exists(lock)
    return output
