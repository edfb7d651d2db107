"""The commands that the manual tells operators to run."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from tests.support.systemd_machines import ROOT

BACKUP: Final = "sudo quintet-fs backup --into /backups/quintet --keep 30 --service"
MOUNT: Final = "sudo quintet-fs mount shop/ /mnt/shop --service"
OPERATOR: Final = "quintet-fs --user operator"
RESTIC_PASSWORD: Final = "pa$sword #1"


def manual(line: str) -> str:
    """Return a line, after checking that the manual has it."""
    assert any(line in page.read_text() for page in ROOT.glob("docs/**/*.md")), f"the manual doesn't have: {line}"
    return line


def with_token(line: str, token: str) -> str:
    """Return a line with the manual's ``join``, changed for a shell that has no terminal to ask on."""
    assert "quintet-fileserver join" in line, line
    return line.replace("quintet-fileserver join", f"quintet-fileserver join --token-file - <<<{token}")


def blocks(page: str, heading: str) -> list[str]:
    """Return the shell examples in a section of the manual."""
    section = (ROOT / "docs" / page).read_text().partition(f"## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(r"(?s)```sh\n(.*?)```", section)


def local_restic_recipe(directory: Path) -> tuple[str, str, str]:
    """Return the lines that create, fill and restore from a repository in a directory, without root or systemd."""
    settings = directory / "offsite.env"
    shown = blocks("backups.md", "Keeping a copy elsewhere")[1]
    filled = shown.replace("s3:https://s3.example.com/offsite", f"{directory}/restic")
    settings.write_text(f"{filled.replace('THE-PASSWORD', RESTIC_PASSWORD)}export RESTIC_CACHE_DIR={directory}/cache")
    sending, restoring = (
        block.replace("sudo ", "").replace(" --service", "").replace("/etc/offsite.env", str(settings))
        for block in blocks("backups.md", "Keeping a copy elsewhere")[2:4]
    )
    creating, saving = sending.split("\n", 1)
    return f"{creating}\n", saving, restoring
