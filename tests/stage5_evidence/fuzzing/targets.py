"""All fuzz targets, by name."""

from __future__ import annotations

from typing import Final

from tests.stage5_evidence.fuzzing.backup_targets import BACKUP_MANIFEST
from tests.stage5_evidence.fuzzing.blob_targets import BLOB_FILE, BLOB_MESSAGE
from tests.stage5_evidence.fuzzing.client_targets import CONFIG, HTTP, MEMCACHED, PARSER
from tests.stage5_evidence.fuzzing.command_targets import COMMANDS, CONTENTS, ENTRIES
from tests.stage5_evidence.fuzzing.cors_targets import CORS
from tests.stage5_evidence.fuzzing.disk_targets import HARD_STATE, LOG, SNAPSHOT
from tests.stage5_evidence.fuzzing.form_targets import FORM, FORM_POLICY
from tests.stage5_evidence.fuzzing.fuse_targets import FUSE
from tests.stage5_evidence.fuzzing.peer_targets import CODEC, FRAMES, HELLO
from tests.stage5_evidence.fuzzing.policy_targets import POLICY, TAGS
from tests.stage5_evidence.fuzzing.target import Target
from tests.stage5_evidence.fuzzing.temporary_key_targets import SESSION_POLICY, SESSION_TOKEN

TARGETS: Final[dict[str, Target]] = {
    target.name: target
    for target in (
        *(PARSER, MEMCACHED, HTTP, CONFIG),
        *(CORS, FORM, FORM_POLICY),
        *(POLICY, TAGS),
        *(SESSION_POLICY, SESSION_TOKEN),
        *(HELLO, FRAMES, CODEC),
        *(ENTRIES, COMMANDS, CONTENTS),
        *(LOG, HARD_STATE, SNAPSHOT),
        *(BLOB_FILE, BLOB_MESSAGE),
        FUSE,
        BACKUP_MANIFEST,
    )
}
