"""Follows the examples of a guide on a cluster from ``init``, and compares the output with what the guide shows."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

from tests.runner import ROOT
from tests.support.prepared_servers import Site
from tests.support.programs import invoke, typed

_VARYING = (
    r"\d{4}-\d\d-\d\d(?:[T ][\d:.]+(?:Z|\+00:00| UTC)?)?",  # a date
    r"\d+(?= +(?:write|delete) )",  # the age of a change
    r"(?<!\S)[\w-]{32,40}(?!\S)",  # a token or a key
)


def examples(page: str, heading: str) -> list[list[tuple[str, str | None]]]:
    """Return the commands of each block in a section, each with its output if the page shows that."""
    _, section = re.split(rf"(?m)^#+ {re.escape(heading)}\n", (ROOT / "docs" / page).read_text())
    found = []
    for language, block in re.findall(r"(?s)```(sh|console)\n(.*?)```", section.partition("\n## ")[0]):
        if language == "sh":
            found.append([(line, None) for line in block.splitlines()])
        else:
            found.append([tuple(step.split("\n", 1)) for step in re.split(r"(?m)^\$ ", block)[1:]])
    return found


def _words(output: str) -> list[str]:
    """Drop what varies between runs, the terminal's codes, and the typed answer, which is echoed early."""
    output = re.sub(r"(?m)^.*━.*?(?:\x1b\[2K|\n)", "", output)  # a progress bar, up to where it is erased
    output = re.sub(r"\x1b\[\??\d*[A-Za-z]", "", output).replace("bin/fs", "quintet-fs")
    return [word for word in re.sub("|".join(_VARYING), "_", output).split() if word != "y"]


class Reader:
    """Somebody who logs in to a new cluster and types a guide's commands. The first login is the admin's."""

    def __init__(self, site: Site, home: Path) -> None:
        self.site, self.home, self.server = site, home, site.found()
        self.server.start()
        self.server.wait_for_voters(1)
        self.tokens = {"admin": site.admin_token}
        self.replacements = {"/backups/": f"{home}/backups/", "10.0.0.1:8080": self.server.address}
        self.log_in("admin")

    def log_in(self, user: str) -> None:
        (file := self.home / "token").write_text(self.tokens[user])
        self.run(f"quintet-fs login {self.server.address} --user {user} --token-file {file} --ca {self.site.tls.ca}")

    def add_user(self, name: str, permissions: str) -> None:
        self.tokens[name] = self.run(f"quintet-fs users add {name} {permissions}").strip()

    def run(self, line: str) -> str:
        """Run a command that must succeed, and return its standard output."""
        done = invoke("fs", *self._arguments(line))
        assert done.returncode == 0, f"{line}: {done.stderr.decode()}"
        return done.stdout.decode()

    def follow(self, block: list[tuple[str, str | None]], status: int = 0) -> list[str]:
        """Run a block's commands, on a terminal if the page shows their output, and return what each printed."""
        outputs = []
        for line, expected in block:
            if expected is None:
                outputs.append(self.run(line))
                continue
            ended, shown = typed(b"y\n", "fs", *self._arguments(line))
            shown = shown.removeprefix("y\n").replace(f"{self.home}/backups/", "/backups/")
            assert (ended, _words(shown)) == (status, _words(expected)), f"$ {line}\n{shown}"
            outputs.append(shown)
        return outputs

    def _arguments(self, line: str) -> list[str]:
        for shown, real in self.replacements.items():
            line = line.replace(shown, real)
        program, *arguments = shlex.split(line)
        assert program == "quintet-fs", line
        return arguments
