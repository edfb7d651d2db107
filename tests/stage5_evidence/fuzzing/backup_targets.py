"""The fuzz target for the manifests of backup directories."""

from __future__ import annotations

import tempfile
from collections.abc import Hashable
from contextlib import closing
from hashlib import sha256
from pathlib import Path

from fileserver.backup import manifest, previous, sources
from fileserver.backup.archive import BadBackup
from fileserver.backup.manifest import MANIFEST, Record, Summary, write_manifest
from fileserver.backup.restoring import check
from fileserver.model.content.contents import bytes_of
from lab.simulation.backup import IN_MEMORY
from tests.stage5_evidence.fuzzing.target import Target

_CONTENT = b"abc"
NAMED_DETAILS = b'{"flags":18,"id":2,"since":2,"since_us":1,"until":3,"until_clock_us":-5,"size":1,"ttl_seconds":9}'
NAMED_SETTINGS = rb"""records 1
user {"name":"anna","credential":1,"token":"","permissions":[["admin",""]],"token_set_us":5}
user {"name":"anyone","credential":0,"token":"","permissions":[["admin",""]]}
quota {"prefix":"a","bytes_max":1000,"files_max":20}
rule {"prefix":"o","state":1,"versions":2,"known_since":{"version":1,"date_us":2}}
lifecycle {"bucket":"b/","rule":{"id":"\ud800","days":1}}
bucket {"bucket":"b/","settings":{"documents":{"cors":"x"},"public":[["get","b/"]]}}
file-gaps {"name":"old","gaps":[{"start":{"version":1,"date_us":1},"end":{"version":2,"date_us":2}}]}
"""


def run_manifest(data: bytes) -> Hashable:
    """Check a backup whose manifest has this dump. If it passes, it must yield only the content that it has."""
    with tempfile.TemporaryDirectory(dir=IN_MEMORY) as name:
        path = Path(name)
        (path / "files").mkdir()
        (path / "files/a").write_bytes(_CONTENT)
        with (path / MANIFEST).open("wb") as file:
            write_manifest(file, (data, Summary(1, 1, 0)))
        with closing(sources.DirectorySource(path)) as source:
            backup = check(path)
            assert {bytes_of(file.content) for _, file in source.dump()} <= {b"", _CONTENT}
            return backup.files, previous.Previous(source, 1, lambda _: None).fingerprints()


def _examples() -> list[bytes]:
    record = Record(sha256(_CONTENT).hexdigest().encode(), len(_CONTENT), 7, b"f" * 16, b"files/a").encode()
    file = b"FILE 2 %d 0 %%b #1,5 @7 {}\r\n%b\r\n" % (len(record), record)
    named = file.replace(b"#1,5", b'#{"identity":1}') % (b"a\t" + NAMED_DETAILS)
    return [
        b"SETTINGS %d\r\n%b\r\nDUMP 9 1 8 0.9.0\r\n%bEND\r\n" % (len(NAMED_SETTINGS), NAMED_SETTINGS, named),
        b"DUMP 9 3 1\r\n%bFILE 3 0 0 d/ @7 {}\r\n\r\nLOST b\r\nEND\r\n" % (file % b"a"),
        b"SETTINGS 7\r\nrows 1\n\r\nDUMP 9 1 1\r\n%bEND\r\n" % (file % b"a\t18,1,1,5,7,8,0,3,"),
    ]


BACKUP_MANIFEST = Target(
    "manifest",
    (manifest, sources, previous),
    run_manifest,
    (BadBackup,),
    _examples,
    tokens=(b"../", b"%00", b"other/", b"FINGERPRINTS x\r\n"),
    is_slow=True,
)
