"""Run Python under the imitation of macOS, together with every Python process that it starts.

``python -m tests.platforms.like_macos ARGUMENT...`` runs ``bin/test ARGUMENT...`` in this way.
"""

import os
import shutil
import site
import subprocess
import sys
import venv
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tests.support.checkouts import ROOT

_LINUX_PROGRAMS: Final = """
    chattr findmnt flock fusermount3 getent ionice ip losetup md5sum nproc nsenter prlimit runuser setpriv setsid
    sha256sum shuf ss strace systemctl systemd-analyze tac taskset timeout unshare
"""


def create_environment(folder: Path) -> list[str]:
    """Create a virtual environment with our packages and the imitation, and return the command for its Python."""
    venv.create(folder, symlinks=True)
    (packages,) = folder.glob("lib/python3*/site-packages")
    shutil.copy(Path(__file__).with_name("imitation.py"), packages)
    lines = [str(ROOT), *site.getsitepackages(), "import imitation; imitation.install()"]
    (packages / "imitation.pth").write_text("\n".join(lines))
    programs = folder / "programs"
    _link_portable_programs(programs)
    with_few_files = ["sh", "-c", 'ulimit -Sn 256 && exec "$@"', "sh"]
    return ["env", f"PATH={programs}", *with_few_files, str(folder / "bin/python")]


def _link_portable_programs(folder: Path) -> None:
    """Fill a folder that replaces ``PATH``. Its programs still accept GNU's options."""
    found = {each.name: each for place in reversed(os.get_exec_path()) for each in Path(place).absolute().glob("*")}
    folder.mkdir()
    for name in found.keys() - _LINUX_PROGRAMS.split():
        (folder / name).symlink_to(found[name])


if __name__ == "__main__":
    with TemporaryDirectory(prefix="like-macos-") as temporary:
        python = create_environment(Path(temporary))
        sys.exit(subprocess.call([*python, "-m", "tests.runner", *sys.argv[1:]]))
