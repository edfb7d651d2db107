"""Builds backup files and corrupts them."""

from io import BytesIO
from random import Random

from fileserver.backup.archive import ArchiveWriter
from fileserver.backup.record_index import IndexWriter

STORED_DUMP = b"DUMP 9 1 1\r\nFILE 1 1 0 phantom\r\nx\r\nEND\r\n"
LARGE = {b"f%02d" % number: STORED_DUMP + Random(number).randbytes(100_000) for number in range(40)}


def backup_of(files, *, has_index):
    file = BytesIO()
    archive = ArchiveWriter(file, 4)
    writer = IndexWriter(archive, b"DUMP 99 %d 1\r\n" % len(files))
    for name, content in files.items():
        writer.write_record([b"FILE 1 %d 0 %b @7 {}\r\n%b\r\n" % (len(content), name, content)])
    archive.write(b"END\r\n")
    if has_index:
        writer.write_index()
    archive.finish()
    return file.getvalue()


def flipped(backup, *offsets):
    damaged = bytearray(backup)
    for offset in offsets:
        damaged[offset] ^= 1
    return bytes(damaged)
