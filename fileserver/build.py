"""Which build this is. Two checkouts or packages of the same release may have different code."""

from __future__ import annotations

from functools import cache
from hashlib import blake2b
from pathlib import Path

from fileserver import __version__

_PACKAGES = ("fileserver", "raftnode", "statemachine")
_SOURCES = (".py", ".js", ".css", ".html")


@cache
def build_id() -> str:
    """Return a short digest of the source code, as it was at the first call."""
    root = Path(__file__).parent.parent
    # An installed wheel has `statemachine` inside `raftnode`. One next to it belongs to another project.
    packages = _PACKAGES[:2] if (root / "raftnode" / "statemachine").is_dir() else _PACKAGES
    digest = blake2b(digest_size=4)
    for path in sorted(path for name in packages for path in (root / name).rglob("*") if path.suffix in _SOURCES):
        digest.update(path.read_bytes())
    return digest.hexdigest()


def full_version() -> str:
    """Return the release and the build, such as ``0.3.0+1a2b3c4d``."""
    return f"{__version__}+{build_id()}"
