"""Saves the report of a failure, because one that depends on timing may not happen again."""

import os
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

DIRECTORY = Path(__file__).resolve().parents[2] / "build/product-failures"


class Report:
    """A file that is created only if there is something to report."""

    def __init__(self, seed: int, directory: Path = DIRECTORY) -> None:
        self.path = directory / f"{time.strftime('%Y%m%d-%H%M%S')}-seed-{seed}-pid-{os.getpid()}.txt"

    def add(self, text: str) -> None:
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with self.path.open("a", encoding="utf-8", errors="backslashreplace") as file:
            file.write(f"{text}\n")

    @contextmanager
    def saving_errors(self) -> Iterator[None]:
        """Save whatever fails the test, including a timeout, and add the file's path to the error."""
        try:
            yield
        except (Exception, pytest.fail.Exception) as error:
            self.add(traceback.format_exc())
            error.add_note(f"This report is saved in {self.path}")
            raise
