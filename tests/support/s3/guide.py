"""Runs the examples of docs/s3.md as a reader would."""

import re
import shlex
import subprocess
import sys

from tests.support.clusters import ROOT, program_command, program_environment
from tests.support.processes import Process

PAGE = (ROOT / "docs" / "s3.md").read_bytes()
BLOCKS = re.findall(r"^```\w+\n(.*?)^```", PAGE.decode(), re.MULTILINE | re.DOTALL)
SETTINGS = re.findall(r"^\|.*\| `([^`]*)` \|$", PAGE.decode(), re.MULTILINE)
"""The cells of the table of programs that consist of code."""


class Reader:
    """Somebody with a home directory of their own, who uses one server."""

    def __init__(self, servers, home, server=1):
        self.home, self._port = home, servers.address(server, "s3").port
        (home / "docs").mkdir(parents=True)
        (home / "docs" / "s3.md").write_bytes(PAGE)
        # Settings of whoever runs the tests could lead the programs to a real account.
        foreign = ("AWS_", "RCLONE_", "RESTIC_", "TF_", "XDG_", "QUINTET_")
        self._environment = {
            name: value
            for name, value in program_environment().items()
            if not name.startswith(foreign) and not name.lower().endswith("_proxy")
        } | {
            "HOME": str(home),
            "AWS_EC2_METADATA_DISABLED": "true",
            "QUINTET_DIR": str(servers.directory),
            "TF_CLI_ARGS": "-no-color",
        }

    def block(self, text):
        """Return the only block or setting of the page that has this text."""
        (block,) = (each for each in BLOCKS + SETTINGS if text in each)
        return block.replace(":8380", f":{self._port}")

    def start(self, script, **options):
        script = self.block("AWS_ENDPOINT_URL") + script.replace("bin/fs", shlex.join(program_command("fs")))
        return Process(["sh", "-ec", script], cwd=self.home, env=self._environment, text=True, **options)

    def run(self, script, answer="", status=0):
        with self.start(script, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
            output, _ = process.communicate(answer)
        assert process.returncode == status, output
        return output

    def follow(self, text, answer=""):
        return self.run(self.block(text), answer)

    def restic_settings(self):
        return f"export {self.block('RESTIC_REPOSITORY')} RESTIC_PASSWORD=choose-one"

    def python(self, text):
        """Return the command that runs a block of Python."""
        return shlex.join([sys.executable, "-c", self.block(text)])
