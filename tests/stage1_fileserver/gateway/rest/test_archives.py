"""Folders as zip archives."""

from __future__ import annotations

import io
import os
import stat
import struct
import time
import tracemalloc
from collections.abc import AsyncIterator
from pathlib import Path
from zipfile import ZipFile

import pytest
import trio

from fileserver.client import Client
from fileserver.gateway.rest import zip_writer
from tests.support.gateway import Web


def archive(web: Web, prefix: str) -> ZipFile:
    answer = web("GET", f"/files?format=zip&prefix={prefix}")
    assert (answer.status, answer.headers["content-type"]) == (200, "application/zip")
    return ZipFile(io.BytesIO(answer.body))


@pytest.mark.full
@pytest.mark.parametrize("zip64_bytes", [1 << 32, 1])
def test_a_folder_with_its_content_dates_and_modes(web: Web, monkeypatch: pytest.MonkeyPatch, zip64_bytes: int) -> None:
    monkeypatch.setattr(zip_writer, "_ZIP64_BYTES", zip64_bytes)
    large = os.urandom(1_000_000)
    web.write("zip/", "zip/a b", "zip/a%20b", "zip/empty/", "zip/sub/ü", "zip2")
    with Client([f"127.0.0.1:{web.client_port}"]) as client:
        client.write("zip/large", large, attributes={"mtime": "nonsense", "mode": "rwx"})
        client.write("zip/old", b"1969", attributes={"mtime": "-5"})
        client.write("zip/run", b"#!", attributes={"mtime": "1000000001.5", "mode": "104750"})
        modified = client.info("zip/large").modified
    found = archive(web, "zip/")
    assert {name: found.read(name) for name in found.namelist()} == {
        **dict.fromkeys(("a b", "a%20b", "empty/", "sub/ü"), b""),
        "large": large,
        "old": b"1969",
        "run": b"#!",
    }
    modes = [stat.filemode(found.getinfo(name).external_attr >> 16) for name in ("empty/", "large", "run")]
    assert modes == ["drwxr-xr-x", "-rw-r--r--", "-rwxr-x---"]
    assert found.getinfo("run").date_time == time.gmtime(1_000_000_000)[:6]
    assert found.getinfo("run").extra.startswith(struct.pack("<2sHBI", b"UT", 5, 1, 1_000_000_001))
    assert found.getinfo("large").date_time[:5] == modified.timetuple()[:5]


def test_no_form_of_a_mode_widens_permissions_or_makes_a_link(web: Web) -> None:
    expected = {
        "put": ("0100600", "-rw-------"),
        "rclone": ("100640", "-rw-r-----"),
        "s3fs": (str(0o100600), "-rw-------"),
        "s3fs-with-a-nine": (str(0o100700), "-rwx------"),
        "s3fs/": (str(0o40700), "drwx------"),
        "shared/": ("41777", "drwxrwxrwt"),
        "no-type": ("750", "-rwxr-x---"),
        "decimal-without-type": (str(0o600), "-rw-------"),
        "either-base": (str(0o640), "-r--------"),
        "link": ("120777", "-rw-r--r--"),
        "s3fs-link": (str(0o120777), "-rw-r--r--"),
    }
    with Client([f"127.0.0.1:{web.client_port}"]) as client:
        for path, (mode, _) in expected.items():
            client.write(f"modes/{path}", b"", attributes={"mode": mode})
    found = {each.filename: stat.filemode(each.external_attr >> 16) for each in archive(web, "modes/").infolist()}
    assert found == {path: shown for path, (_, shown) in expected.items()}


def test_no_entry_leads_out_of_the_directory(web: Web) -> None:
    entries = {
        "../up": "%2E%2E/up",
        "a/../../up": "a/%2E%2E/%2E%2E/up",
        "../": "%2E%2E/",
        ".": "%2E",
        ".. /x": "%2E%2E /x",
        "/etc/passwd": "%2F/etc/passwd",
        "a//b": "a/%2F/b",
        "..\\up": "..%5Cup",
        "C:/x": "C%3A/x",
        "..\0": "..%00",
        "...": "...",
        "..%5Cup": "..%255Cup",
        "..%255Cup": "..%25255Cup",
        "..%00": "..%2500",
        "%2E": "%252E",
        "%252E": "%25252E",
        ".%2E": "%2E%252E",
        "a%2Eb%20c.txt": "a%2Eb%20c.txt",
        "C%3A/x": "C%253A/x",
        "a/%2F/b": "a/%252F/b",
        "http%3A%2F%2Fa%25": "http%3A%2F%2Fa%25",
        "at 12:30": "at 12:30",
    }
    web.write(*(f"unsafe/{each}" for each in entries))
    with Client(f"127.0.0.1:{web.client_port}") as client:
        client.write("unsafe/full/", b"content")
        client.write("unsafe/", b"content")
    assert sorted(archive(web, "unsafe/").namelist()) == sorted([*entries.values(), "full/%2F", "%2F"])


def test_prefixes(web: Web) -> None:
    web("PUT", "/files/part/1%20large", bytes(1_000_000))
    web.write("part/1%", "part/1%/x", "part/2")
    assert archive(web, "part/1%25").namelist() == ["1%", "1%/x"]
    assert sorted(archive(web, "part").namelist()) == ["part/1 large", "part/1%", "part/1%/x", "part/2"]
    head = web("HEAD", "/files?format=zip&prefix=part/1%25/")
    assert head.headers["content-disposition"].endswith("''1%25.zip")
    assert web("GET", "/files?format=zip&prefix=part/3").status == 404
    assert web("GET", "/files?format=zip&limit=1").status == web("GET", "/files?format=tar").status == 400


@pytest.mark.full
def test_more_entries_than_plain_zip_allows(tmp_path: Path) -> None:
    with (tmp_path / "directory").open("w+b") as directory, (tmp_path / "zip").open("wb") as output:
        writer = zip_writer.ZipWriter(directory)
        for number in range(66_000):
            if number == 60_000:
                tracemalloc.start()
            output.write(writer.add(zip_writer.ZipMember(b"%d" % number, 1, 0, 0o100644), b"x"))
        output.writelines(writer.finish())
        peak_bytes = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
    with ZipFile(tmp_path / "zip") as found:
        assert (len(found.namelist()), found.read("65999")) == (66_000, b"x")
    assert peak_bytes < 1_000_000


@pytest.mark.parametrize(("size", "version"), [(3 << 30, 20), ((4 << 30) - 2, 20), (4 << 30, 45)])
def test_zip64_begins_where_java_expects_it(size: int, version: int) -> None:
    async def no_chunks() -> AsyncIterator[bytes]:
        yield b""

    async def record() -> bytes:
        entry = zip_writer.ZipMember(b"a", size, 0, 0o100644)
        return b"".join([each async for each in zip_writer.ZipWriter(io.BytesIO()).add_streamed(entry, no_chunks())])

    assert struct.unpack_from("<H", trio.run(record), 4) == (version,)
