"""Spot the prefix of a permission, quota or rule that was probably meant as a folder."""

from __future__ import annotations

import re


def prefix_warning(subject: str, prefix: str) -> str | None:
    """Return what is suspicious about a prefix, if anything. One that ends in a separator is deliberate."""
    if start := re.match(r"\.?/|s3://", prefix):
        folder = prefix[start.end() :] or "''"
        return f"{subject} {prefix} covers only names that begin with {start[0]}; you may mean {folder}"
    if "*" in prefix.rstrip("*"):
        return f"in {subject} {prefix} the * is no wildcard but part of the name; name a folder instead"
    if prefix.endswith("*"):
        folder = prefix.rstrip("*") or "''"
        return f"in {subject} {prefix} the * is no wildcard but part of the name; for all files, use {folder}"
    if prefix and not prefix.endswith(("/", "-", "_", ".", ":")):
        advice = f"if you mean a folder, and not a file or a lock, use {prefix}/"
        return f"{subject} {prefix} also covers names such as {prefix}2/; {advice}"
    return None
