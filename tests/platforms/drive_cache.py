"""A program for the imitation of macOS: `get` and `backup` make everything durable with few full flushes."""

import fcntl
import os
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from fileserver import testing
from fileserver.client import Client
from tests.support.programs import invoke

FILES = 200


class Drive:
    """Tracks inodes: fsync moves one into the drive's cache, and a full flush makes all of those durable."""

    def __init__(self):
        self.cached = set()
        self.durable = set()
        self.full_flushes = 0
        self._fcntl = fcntl.fcntl
        self._rename = os.rename

    def fsync(self, descriptor):
        self.cached.add(os.fstat(descriptor).st_ino)

    def fcntl(self, descriptor, command, *arguments):
        if command != fcntl.F_FULLFSYNC:
            return self._fcntl(descriptor, command, *arguments)
        self.fsync(descriptor)
        self.durable |= self.cached
        self.full_flushes += 1
        return 0

    def rename(self, old, new, **directories):
        assert os.stat(old, dir_fd=directories.get("src_dir_fd")).st_ino in self.durable, new
        self._rename(old, new, **directories)


def check(server, result, *arguments):
    drive = Drive()
    with (
        patch("fileserver.platforms.mounts._type_on_macos", lambda _: b"apfs"),
        patch.multiple(os, fsync=drive.fsync, rename=drive.rename),
        patch.object(fcntl, "fcntl", drive.fcntl),
    ):
        done = invoke("fs", "--servers", server, *arguments)
    assert done.returncode == 0, done.stderr
    inodes = {path.stat().st_ino for path in result.resolve().rglob("*")}
    assert len(inodes) >= 2 * FILES
    assert inodes <= drive.durable
    assert drive.full_flushes < 30, drive.full_flushes


if __name__ == "__main__":
    with testing.cluster() as cluster, Client(cluster.servers) as client, TemporaryDirectory() as folder:
        with client.transaction() as changes:
            for number in range(FILES):
                changes.write(f"site/{number}/index.html", "content")
        check(cluster.servers[0], Path(folder, "site"), "get", "site/", f"{folder}/site")
        check(cluster.servers[0], Path(folder, "backups/latest"), "backup", "--into", f"{folder}/backups")
