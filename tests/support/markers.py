"""Markers that skip a test if the machine lacks something."""

import shutil

import pytest


def needs(*programs: str, path: str | None = None) -> pytest.MarkDecorator:
    """Skip a test unless these programs are installed. :mod:`tests.skips` finds their names in the reason."""
    missing = [each for each in programs if not shutil.which(each, path=path)]
    return pytest.mark.skipif(bool(missing), reason=", ".join(f"{each} isn't installed" for each in missing))
