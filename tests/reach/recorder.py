"""Record which functions of the product a process enters.

Coverage saves its data when a process ends, but the tests kill their servers. So this module appends a line to a file
when a function is first entered. It is loaded before anything else, and must import only the standard library.
"""

import os
import sys
import threading
from types import CodeType, FrameType


def start(root: str, record: str) -> None:
    """Append ``file:line`` to the record for each function below the root that this process, or a fork, enters."""
    seen: dict[int, CodeType] = {}  # Equal functions of two files have equal code objects.

    def note(frame: FrameType, _event: str, _argument: object) -> None:
        code = frame.f_code
        if id(code) in seen:
            return
        if code.co_filename.startswith(root) and code.co_name != "<module>":
            try:
                with open(record, "a", encoding="utf-8") as file:  # Programs close descriptors that they don't know.
                    file.write(f"{os.path.relpath(code.co_filename, root)}:{code.co_firstlineno}:{code.co_name}\n")
            except OSError:  # A test has taken away this process's files or rights.
                return
        seen[id(code)] = code

    threading.setprofile(note)  # The fuzzers need settrace for themselves.
    sys.setprofile(note)
