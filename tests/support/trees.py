"""Local trees of files for tests of ``put`` and ``get``."""

from __future__ import annotations

import os
import random
import unicodedata
from pathlib import Path


def make_files(root: Path, files: dict[str, bytes]) -> None:
    for path, content in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_bytes(content)


def make_real_tree(root: Path) -> dict[str, bytes]:
    """Make a tree with awkward names, times and modes, and return its files. They fit into a folder of two bytes."""
    paths = [
        *("a b", "a%20b", "a%2520b", "100%", "a%41", " edges ", "line\nbreak", "tab\t", "wide\u3000space"),
        *("-dash", "q?x=1&y#z+", "back\\slash", ".hidden", "...", "my docs/50% off/\U0001f600.txt", "bin/run"),
        *(unicodedata.normalize(form, "café/résumé") for form in ("NFC", "NFD")),
        "/".join(["long " * 50] * 4) + "/" + "f" * 18,
    ]
    files = {path: path.encode() for path in paths}
    files |= {"empty": b"", "medium": random.randbytes(300_000), "large": random.randbytes(2_500_000)}
    make_files(root, files)
    (root / "empty folder/inner").mkdir(parents=True)
    for number, path in enumerate([*files, "empty folder/inner"]):
        os.utime(root / path, ns=(0, 1_600_000_000_123_456_789 + number))
    os.utime(root / "empty", ns=(0, -1_500_000_000))
    for path, mode in {"bin/run": 0o755, ".hidden": 0o600, "100%": 0o444, "empty folder/inner": 0o750}.items():
        (root / path).chmod(mode)
    return files


def contents(root: Path) -> dict[str, bytes]:
    """Return the content of each file below a directory."""
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def described(root: Path) -> dict[str, tuple[int, int, bytes]]:
    """Return the mode, time and content of each file and empty directory."""
    return {
        str(path.relative_to(root)): (path.lstat().st_mode, path.lstat().st_mtime_ns, content)
        for path in root.rglob("*")
        if not (path.is_dir() and any(path.iterdir()))
        for content in [path.read_bytes() if path.is_file() else b""]
    }
