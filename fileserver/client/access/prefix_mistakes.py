"""Spot the prefix of a permission, quota or rule that probably covers no files."""

from __future__ import annotations

import re


def prefix_warning(subject: str, prefix: str) -> str | None:
    """Return what is suspicious about a prefix, if anything."""
    if start := re.match(r"\.?/|s3://", prefix):
        folder = prefix[start.end() :] or "''"
        return f"{subject} {prefix} covers only names that begin with {start[0]}; you may mean {folder}"
    if "*" in prefix.rstrip("*"):
        return f"in {subject} {prefix} the * is no wildcard but part of the name; name a folder instead"
    return None
