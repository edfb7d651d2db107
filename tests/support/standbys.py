"""Runs a standby step by step, and shows the files of a cluster in a form that can be compared."""

import time
from contextlib import closing, contextmanager
from hashlib import sha256
from unittest.mock import patch

from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.following import Standby
from fileserver.client.session import run


@contextmanager
def following(source, target, prefix="", *, deletes=True, warn=print, grace_seconds=0):
    pair = Pair(source.session, target.session, prefix.encode(), deletes=deletes)
    with (
        patch("fileserver.backup.standby.following.GRACE_SECONDS", grace_seconds),
        closing(Standby(pair, warn)) as standby,
    ):
        yield standby


def step_until(standby, condition):
    limit = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < limit, (standby.state, standby.problem, standby.report())
        run(standby.step())


def catch_up(standby, source):
    version = source.status()["version"]
    step_until(standby, lambda: standby.report() is not None and standby.report().version >= version)


def cover_now(standby):
    """Wait until the standby reports that it has all changes up to now."""
    began = time.monotonic()

    def is_covered():
        elapsed = time.monotonic() - began  # Measured first, so that a stall can't make the report look newer.
        report = standby.report()
        return report is not None and report.behind_seconds < elapsed

    step_until(standby, is_covered)


def files_of(client, prefix=""):
    """Return the content's hash, the attributes without ``mtime``, and whether each file expires."""
    with client.dump(prefix) as dump:
        return {
            file.path: (sha256(dump.read()).hexdigest(), {**file.attributes, "mtime": ""}, file.expires_in_seconds > 0)
            for file in dump
        }
