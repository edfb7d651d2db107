"""The origins of files in a dump."""

from fileserver.model.formats.dumped_origins import encode_origin, parse_named_origin
from fileserver.model.versions import RELEASED_VERSION


def test_only_a_backup_has_origins() -> None:
    origin = (7,)
    assert parse_named_origin(encode_origin(origin, 0, RELEASED_VERSION))[0] == 7
    assert encode_origin(origin, 0, dump_format=0) == b""
