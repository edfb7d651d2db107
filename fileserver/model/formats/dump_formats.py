"""The formats of a dump, which a backup stores as it has received it.

From `NAMED_FIELDS_SINCE` on, a format is the number of a cluster version. The dump then has named fields
(:mod:`fileserver.model.schema`), up to those that this version has introduced.
"""

from __future__ import annotations

from typing import Final

from fileserver.model import versions
from fileserver.model.versions import (
    NAMED_FIELDS_SINCE,
    PROTECTION_IN_CLUSTER_TIME_SINCE,
    PROTECTION_SINCE,
    RESTORES_RECORDED_SINCE,
)

WITHOUT_ORIGINS: Final = 0
WITH_ORIGINS: Final = 1
"""The format of releases 0.5.0 to 0.8.0. Files have their identities and the dates of their renames."""
WITH_PROTECTION: Final = PROTECTION_SINCE
"""The first format that has locked rules, retentions and legal holds."""
WITH_RETENTION_CLOCKS: Final = PROTECTION_IN_CLUSTER_TIME_SINCE
"""The first format that has the end of a default retention in cluster time, besides its date."""
WITH_OMITTED_KEYS: Final = RESTORES_RECORDED_SINCE
"""The first format that says whose S3 keys it omits."""
NEWEST_FORMAT: Final[int] = max(version for name, version in vars(versions).items() if name.endswith("_SINCE"))
"""An open version without any changes doesn't count, or its release would send this build fields that it can't read."""
NEWEST_REQUEST: Final = NEWEST_FORMAT + 1
"""What this build sends to get every field that it knows; see `readable_format`."""


def has_named_fields(dump_format: int) -> bool:
    """Return whether a format follows the declarations of the records."""
    return dump_format >= NAMED_FIELDS_SINCE


def readable_format(requested: int) -> int:
    """Return the newest format that a client can read, given the number in its request.

    The builds that followed release 0.9.0 send 9, although they know only the fields of format 8. So from there on,
    the number names the first format that the client can't read.
    """
    return requested - 1 if requested > NAMED_FIELDS_SINCE else requested


def agreed_format(readable: int, cluster_version: int) -> int:
    """Return the most complete format that a client can read, and that the cluster's own release could restore."""
    newest = min(readable, cluster_version)
    return newest if has_named_fields(newest) else min(readable, WITH_ORIGINS)
