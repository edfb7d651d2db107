"""Runs the examples of docs/s3.md and docs/s3-tools.md as a reader would."""

import re
import shlex
import shutil
import subprocess
import sys

from tests.support.clusters import ROOT, program_command, program_environment
from tests.support.processes import Process
from tests.support.s3.public_bucket import S3_OFFSET

PAGE = (ROOT / "docs" / "s3.md").read_bytes()
TOOLS = (ROOT / "docs" / "s3-tools.md").read_text()
BLOCKS = re.findall(r"^```\w+\n(.*?)^```", PAGE.decode() + TOOLS, re.MULTILINE | re.DOTALL)
SETTINGS = re.findall(r"^\|.*\| `([^`]*)` \|$", TOOLS, re.MULTILINE)
"""The cells of the table of programs that consist of code."""


class Reader:
    """Somebody with a home directory of their own, who uses one server of a cluster without TLS."""

    def __init__(self, servers, home, server=1):
        self._move_in(home, f"http://localhost:{servers.address(server, 's3').port}")
        self._environment["QUINTET_DIR"] = str(servers.directory)
        self._exports = self.block("AWS_ACCESS_KEY_ID=any")

    def _move_in(self, home, endpoint):
        self.home, self._endpoint = home, endpoint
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
            "CHECKPOINT_DISABLE": "1",  # Terraform would look for a new release.
            "TF_CLI_ARGS": "-no-color",
        }

    def block(self, text):
        """Return the only block or setting of the pages that has this text."""
        (block,) = (each for each in BLOCKS + SETTINGS if text in each)
        return re.sub(r"https?://[\w.]+:8380", self._endpoint, block)

    def start(self, script, **options):
        script = self._exports + re.sub("bin/fs|quintet-fs", shlex.join(program_command("fs")), script)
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


class SecureReader(Reader):
    """Somebody who has logged in to a new cluster from ``init``, and has anna's key and the cluster's CA."""

    def __init__(self, site, home):
        server = site.found()
        server.start()
        server.wait_for_voters(1)
        self._move_in(home, f"https://127.0.0.1:{server.port + S3_OFFSET}")
        shutil.copy(site.tls.ca, home)
        self._exports = self.block("AWS_ENDPOINT_URL=https")
        login = f"QUINTET_TOKEN={site.admin_token} quintet-fs login {server.address} --user admin --ca ca.pem\n"
        output = self.run(login + self.block("users key anna") + "env | grep ^AWS_.*KEY")
        self._exports += "".join(f"export {each}\n" for each in re.findall(r"(?m)^AWS_.*", output))
