"""Tells buffers that hold data from those whose memory is meaningless as a file's content."""

from __future__ import annotations

import inspect
import re
from typing import Any, Final

# These match the formats of PEP 3118, with the additions of ctypes. "Zd" is a complex number, but "Z" is a pointer.
_FIELD_NAME: Final = re.compile(r":[^:]*:")
_POINTER: Final = re.compile(r"[OPXz&]|Z(?![efdg])")
_RECORD_OR_BYTES: Final = re.compile(r"T\{|[csx]$")


def bytes_in(content: Any) -> bytes:
    """Copy a buffer, such as an array of numbers. Raises TypeError for anything else."""
    problem = f"content must be str or bytes, not {type(content).__name__}"
    try:
        view = memoryview(content)
    except (TypeError, ValueError):  # NumPy raises ValueError for an array of dates.
        if inspect.iscoroutine(content):
            content.close()  # Otherwise Python reports the same mistake again.
        raise TypeError(problem) from None
    with view:
        layout = _FIELD_NAME.sub("", view.format)
        if _POINTER.search(layout):
            raise TypeError(f"{problem}, which holds pointers to objects: serialize it, e.g. with json.dumps()")
        dimensions = getattr(content, "ndim", view.ndim)  # A NumPy date exports itself as an array of eight bytes.
        if dimensions == 0 and not _RECORD_OR_BYTES.search(layout):
            raise TypeError(f"{problem}, which is a single value: pass str(value), or use struct.pack() for raw bytes")
        return view.tobytes()
