"""All fuzz targets, by name."""

from __future__ import annotations

from typing import Final

from tests.fuzzing.blob_targets import BLOB_FILE, BLOB_MESSAGE
from tests.fuzzing.client_targets import CONFIG, HTTP, MEMCACHED, PARSER
from tests.fuzzing.command_targets import COMMANDS, CONTENTS, ENTRIES
from tests.fuzzing.cors_targets import CORS
from tests.fuzzing.disk_targets import HARD_STATE, LOG, SNAPSHOT
from tests.fuzzing.form_targets import FORM, FORM_POLICY
from tests.fuzzing.fuse_targets import FUSE
from tests.fuzzing.peer_targets import CODEC, FRAMES, HELLO
from tests.fuzzing.policy_targets import POLICY, TAGS
from tests.fuzzing.target import Target

TARGETS: Final[dict[str, Target]] = {
    target.name: target
    for target in (
        *(PARSER, MEMCACHED, HTTP, CONFIG),
        *(CORS, FORM, FORM_POLICY),
        *(POLICY, TAGS),
        *(HELLO, FRAMES, CODEC),
        *(ENTRIES, COMMANDS, CONTENTS),
        *(LOG, HARD_STATE, SNAPSHOT),
        *(BLOB_FILE, BLOB_MESSAGE),
        FUSE,
    )
}
