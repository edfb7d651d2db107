"""Files as the table and its views keep them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import itemgetter
from typing import Final, TypeAlias

from fileserver.model.contents import Content
from fileserver.model.files import Attributes, File, PackedOrigin

StoredFile: TypeAlias = tuple[int, int, int, Content, Attributes, int, PackedOrigin]
"""The fields of a `File` as a plain tuple.

Python's garbage collector soon ignores plain tuples of numbers and strings. It would visit every `File` each time,
which takes 0.4 s for a million files: longer than an election timeout. An eighth field would cost each file 16 bytes,
so new fields belong in `Origin`.
"""

NO_FILE: Final[StoredFile] = (*File(0, 0, 0, b""),)
"""Stands for a file that doesn't exist. Compare with ``is``."""

as_file: Final[Callable[[StoredFile], File]] = partial(tuple.__new__, File)
"""Convert a stored file, twice as fast as ``File(*stored)``."""
size_in: Final[Callable[[StoredFile], int]] = itemgetter(File._fields.index("size"))
