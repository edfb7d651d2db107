"""The names that ``get`` refuses on Windows."""

import pytest

from fileserver.platforms.local_names import why_windows_forbids

ESCAPING = ["..\\x", "\\x", "\\\\host\\share", "C:x", "C:/x", "d/.. /x"]
ALIASING = ["a:b", "a::$DATA", "a.", "a ", "d./a", "..."]
DEVICES = ["NUL", "nul.tar.gz", "d/Aux .c", "con/a", "COM1", "lpt²", "CONOUT$"]
INVALID = [*'*?"<>|\n\x1f', "\udcff", "a" * 256, "\U0001f600" * 128]


@pytest.mark.parametrize("paths", [ESCAPING, ALIASING, DEVICES, INVALID])
def test_forbidden_names(paths: list[str]) -> None:
    for path in paths:
        assert why_windows_forbids(path.encode(errors="surrogateescape")), path


def test_similar_names_are_allowed() -> None:
    for path in ("", "d/", ".git/a.b", " a", "null", "a.nul", "COM10", "a~1", "$X%Y%[1]", "語" * 255):
        assert why_windows_forbids(path.encode()) is None, path
