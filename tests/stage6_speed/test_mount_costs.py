"""How many queries a real mount with ``--cached`` sends. Late events add some, so the cheapest run counts."""

import re
import shutil
import subprocess
from contextlib import closing

import pytest

from tests.support.mounts import Mounted, limited, until  # noqa: F401 - a fixture
from tests.support.relay import Relay
from tests.support.standalone import standalone_server

QUERY = re.compile(rb"\n(?:dir|list|info|excerpt|find|log)\b")
GIT_STATUS_QUERIES_MAX = 3


@pytest.mark.skipif(not shutil.which("git"), reason="git isn't installed")
def test_git_status_asks_only_about_what_it_changes(tmp_path):
    with (
        standalone_server() as address,
        closing(Relay(address)) as relay,
        Mounted([str(relay.address)], tmp_path / "mount", "--cached") as mount,
    ):

        def queries_of(*arguments):
            start = len(relay.sent)
            subprocess.run(["git", "-C", mount.path, *arguments], check=True, capture_output=True)
            return len(QUERY.findall(b"\n" + relay.sent[start:]))

        mount.ready()
        for number in range(8):
            (mount.path / str(number)).mkdir()
            (mount.path / str(number) / "file").write_text("content")
        queries_of("init", "--template=")
        queries_of("add", ".")
        until(lambda: queries_of("status") <= GIT_STATUS_QUERIES_MAX)
        until(lambda: queries_of("hash-object", "0/file") == 0)
