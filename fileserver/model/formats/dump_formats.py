"""The formats of a dump, which a backup stores as it has received it.

From `NAMED_FIELDS_SINCE` on, a format is the number of a cluster version. The dump then has named fields
(:mod:`fileserver.model.schema`), up to those that this version has introduced. Only old backups have lower formats.
"""

from __future__ import annotations

from typing import Final

from fileserver.model import versions
from fileserver.model.versions import NAMED_FIELDS_SINCE, RESTORES_RECORDED_SINCE

WITH_OMITTED_KEYS: Final = RESTORES_RECORDED_SINCE
"""The first format that says whose S3 keys it omits."""
NEWEST_FORMAT: Final[int] = max(version for name, version in vars(versions).items() if name.endswith("_SINCE"))
"""An open version without any changes doesn't count, or its release would send this build fields that it can't read."""
NEWEST_REQUEST: Final = NEWEST_FORMAT + 1
"""What this build sends to get every field that it knows: the first format that it can't read."""


def has_named_fields(dump_format: int) -> bool:
    """Return whether a format follows the declarations of the records."""
    return dump_format >= NAMED_FIELDS_SINCE
