"""The other tests of Windows mean something only if Wine runs a real Windows Python."""

from tests.platforms.wine import Windows


def test_python_is_the_windows_build_and_loads_compiled_wheels(windows: Windows) -> None:
    done = windows.python("-c", "import sys, cbor2, cramjam, ssl; print(sys.platform, input())", content=b"hello\n")
    assert done.stdout == b"win32 hello\r\n", done.stderr
