"""What the tests in Chromium share with their fixtures."""

from collections.abc import Callable
from typing import Final

from playwright.sync_api import Page

PATIENCE_SECONDS: Final = 20

Visit = Callable[..., Page]
"""The type of the fixture ``visit``."""
