"""Follow the README and then docs/first-hour.md on one cluster, as a non-root user, at the released cluster version.

Only the ports and the temporary directory are replaced. The leader that gets killed is always server 1, because the
examples use its ports. Other tests cover the installation, ``bin/test``, and the commands that need sudo.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.checkouts import add_environment, small_checkout
from tests.support.clusters import ROOT
from tests.support.ports import free_cluster
from tests.support.processes import Process

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.linux("setpriv"),
    pytest.mark.skipif(not shutil.which("nc"), reason="nc isn't installed"),
    pytest.mark.skipif(not shutil.which("curl"), reason="curl isn't installed"),
]

README = (ROOT / "README.md").read_text()
FIRST_HOUR = (ROOT / "docs/first-hour.md").read_text()
BLOCK = re.compile(r"(?s)```\w+\n(.*?)```")
IS_ROOT = os.geteuid() == 0
NOBODY = 65534
AS_USER = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups") if IS_ROOT else ()
PRIVATE_DEVICES = """
mount -t tmpfs none /dev
mknod -m 666 /dev/null c 1 3
mknod -m 666 /dev/fuse c 10 229
exec "$@"
"""
"""Gives a mount namespace the /dev/fuse of an ordinary machine, which containers often lack."""


class Reader:
    """A user with a checkout, an otherwise empty environment, and any number of terminals."""

    def __init__(self, home, stack):
        self.home = home
        self._stack = stack
        servers = [server.client for server in free_cluster(5).servers]
        self._port = servers[0].port
        self._environment = {
            "HOME": str(home),
            "PATH": os.environ["PATH"],
            "AWS_EC2_METADATA_DISABLED": "true",
            "QUINTET_SERVERS": ",".join(map(str, servers)),  # so that no fault can lead to the usual ports
        }
        self._shell = self.start("bash")

    def _adapt(self, text):
        text = re.sub(r"(?<=localhost[: ])8\d{3}", lambda port: str(int(port[0]) - 8080 + self._port), text)
        return text.replace("/tmp/", "./")

    def start(self, command, wrapper=AS_USER):
        """Run a command in a new terminal."""
        arguments = [*wrapper, "bash", "-c", self._adapt(command)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        process = self._stack.enter_context(Process(arguments, cwd=self.home, env=self._environment, **pipes))
        self._stack.callback(process.wait, timeout=60)
        self._stack.callback(process.terminate)
        return process

    def start_cluster(self, block):
        command = block.splitlines()[0]
        cluster = self.start(f"exec {command} --port {self._port}")
        ready = next(line for line in cluster.stdout if line.startswith("cluster ready"))
        assert f"web page at http://127.0.0.1:{self._port + 100};" in ready
        return cluster

    def type(self, lines, failures=()):
        """Type into the main terminal, check the exit statuses of the commands that fail, and return the output."""
        script = f"trap 'echo \"[status $?]\"' ERR\n{{ {self._adapt(lines)}\n}} </dev/null\necho '[done]'"
        print(script, file=self._shell.stdin, flush=True)
        output = ""
        while not output.endswith("[done]\n"):
            line = self._shell.stdout.readline()
            assert line, output
            output += line
        statuses = [int(each) for each in re.findall(r"\[status (\d+)\]", output)]
        assert statuses == list(failures), f"{lines}\n{output}"
        return output.removesuffix("[done]\n")


@pytest.fixture
def reader():
    # Other users can't enter pytest's own temporary directories.
    with TemporaryDirectory(dir="/tmp") as temporary, ExitStack() as stack:
        home = small_checkout(Path(temporary))
        add_environment(home)
        shutil.copytree(ROOT / "docs", home / "docs")
        if IS_ROOT:
            subprocess.run(["chown", "-hR", f"{NOBODY}:{NOBODY}", home], check=True)
        user = Reader(home, stack)
        if user.start(".venv/bin/python -c 'import fileserver, trio'").wait():
            pytest.skip("needs a checkout and a Python that other users can read")
        yield user


def test_the_readme_and_then_the_first_hour(reader):
    assert int(reader.type("id -u")) != 0
    start, conversation, undo, kill, restart, fs, s3, python, _sudo, mount = BLOCK.findall(README)
    cluster = reader.start_cluster(start)
    converse(reader, conversation)
    assert reader.type(undo).endswith("good day")
    assert reader.type(f"bin/fs leader --to 1\n{kill}").endswith("good day")
    assert reader.type("echo $leader") == "1\n"
    run_python = f".venv/bin/python -c {shlex.quote(python)}"
    assert reader.type(run_python) == "created invoice 1\n", "it fails over while server 1 is down"
    reader.type(restart)

    assert "first-hour.md" in reader.type(fs)
    has_mounted = use_mount(reader, mount)
    use_s3(reader, s3)
    copies = [reader.start(run_python) for _ in range(2)]
    assert {copy.stdout.read() for copy in copies} == {"created invoice 2\n", "created invoice 3\n"}
    assert reader.type(re.search(r"`(curl .*?)`", README)[1]) == "good day"

    follow_first_hour(reader, cluster)
    if not has_mounted:
        pytest.skip("the mount needs FUSE; all other steps passed")


def converse(reader, conversation):
    command, *lines = conversation.splitlines()
    nc = reader.start(command.removeprefix("$ "))
    expects_content = False
    for line in lines:
        text, _, comment = (part.strip() for part in line.partition("#"))
        if comment == "three seconds later":
            time.sleep(3)
        if expects_content or text.split()[0].isupper():
            assert nc.stdout.readline() == f"{text}\n"
            expects_content = text.startswith("CONTENTS")
        else:
            print(text, file=nc.stdin, flush=True)


def use_mount(reader, block):
    """Edit a file through the mount; return False if FUSE is unavailable."""
    wrapper = AS_USER
    if IS_ROOT:
        wrapper = ("unshare", "--mount", "sh", "-ec", PRIVATE_DEVICES, "sh", *AS_USER)
    if reader.start("command -v fusermount3 && : <>/dev/fuse", wrapper).wait():
        return False
    script = f"""{block.strip()} >&2 &
        trap 'kill $!; wait' EXIT
        until [ -e /tmp/manual/first-hour.md ]; do kill -0 $! || exit; sleep 0.1; done
        echo edited >>/tmp/manual/first-hour.md"""
    assert reader.start(script, wrapper).wait() == 0
    assert reader.type("bin/fs read manual/first-hour.md") == FIRST_HOUR + "edited\n"
    return True


def use_s3(reader, block):
    if shutil.which("aws"):
        # The CLI may be installed in the home directory of whoever runs the tests, so it runs as that user.
        shutil.copy(ROOT / "LICENSE", reader.home)
        listing = reader.start(block, wrapper=()).stdout.read()
        assert reader.type("bin/fs read inbox/LICENSE") == (ROOT / "LICENSE").read_text()
    else:
        endpoint = re.search(r"http://\S+", block)[0]
        listing = reader.type(f"curl {endpoint}/manual")
    assert "first-hour.md" in listing


def follow_first_hour(reader, cluster):
    start, status, write, swap, upload, fetch, undo, kill, restart, back_up = BLOCK.findall(FIRST_HOUR)
    reader.type(status)
    assert re.match(r"\d+\ncall the bank", reader.type(write))
    reader.type(swap, failures=[3])
    reader.type(upload)
    assert (reader.home / "manual-copy/first-hour.md").read_text() == FIRST_HOUR
    assert reader.type(fetch) == "bank called"
    assert {"first-hour.md", "bookmark"} <= set(reader.type(undo).split())

    reader.type("bin/fs leader --to 1")
    assert reader.type(kill, failures=[4]).endswith("[status 4]\n"), "only health fails"
    reader.type(restart)
    assert reader.type(fetch) == "bank called"
    assert reader.type(back_up).endswith("still here")

    cluster.send_signal(signal.SIGINT)
    assert cluster.wait(timeout=60) == 0
    reader.start_cluster(start)
    assert reader.type("bin/fs health --wait 1m >&2\nbin/fs read notes/tomorrow") == "still here"
