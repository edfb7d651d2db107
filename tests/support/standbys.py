"""Runs a standby step by step, and shows the files of a cluster in a form that can be compared."""

import time
from contextlib import closing, contextmanager
from hashlib import sha256

from fileserver.backup.standby.following import Standby


@contextmanager
def following(source, target, prefix="", *, deletes=True, warn=print):
    with closing(Standby(source, target, prefix.encode(), warn, deletes=deletes)) as standby:
        standby.start()
        yield standby


def step_until(standby, condition):
    limit = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < limit, standby.position
        standby.step()


def catch_up(standby, source):
    version = source.status()["version"]
    step_until(standby, lambda: standby.position.version is not None and standby.position.version >= version)


def files_of(client, prefix=""):
    """Return the content's hash, the attributes without ``mtime``, and whether each file expires."""
    with client.dump(prefix) as dump:
        return {
            file.path: (sha256(dump.read()).hexdigest(), {**file.attributes, "mtime": ""}, file.expires_in_seconds > 0)
            for file in dump
        }
