"""Draws the election in docs/raft.md anew, with that page's command: ``python -m tests.course.picture``."""

import re
import shutil
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.course.parts import ROOT
from tests.support.checkouts import add_environment, small_checkout

PICTURE = ROOT / "docs/images/election.svg"


def draw_election(*more_options: str) -> str:
    """Return the diagram that the page's first command draws, as an image."""
    with TemporaryDirectory() as temporary:
        checkout = small_checkout(Path(temporary).resolve())
        add_environment(checkout)
        shutil.copytree(ROOT / "tools", checkout / "tools")
        subprocess.run(["tools/draw_election", *more_options], cwd=checkout, check=True)
        html = (checkout / "election.html").read_text(encoding="utf-8")
    style, (head, body) = (
        re.search(r"(?s)<style>.*</style>", html)[0],
        re.search(r"(?s)(<svg.*?>)(.*</svg>)", html).groups(),
    )
    return f'{head}\n{style}\n<rect width="100%" height="100%" fill="#fff"/>{body}\n'


if __name__ == "__main__":
    PICTURE.write_text(draw_election(), encoding="utf-8")
