"""The formats of a dump, which a backup stores as it has received it.

From `NAMED_FIELDS_SINCE` on, a format is the number of a cluster version. The dump then has named fields
(:mod:`fileserver.model.schema`), up to those that this version has introduced.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.versions import NAMED_FIELDS_SINCE, PROTECTION_SINCE

WITHOUT_ORIGINS: Final = 0
WITH_ORIGINS: Final = 1
"""The format of releases 0.5.0 to 0.8.0. Files have their identities and the dates of their renames."""
WITH_PROTECTION: Final = PROTECTION_SINCE
"""The first format that has locked rules, retentions and legal holds."""


def has_named_fields(dump_format: int) -> bool:
    """Return whether a format follows the declarations of the records."""
    return dump_format >= NAMED_FIELDS_SINCE


def agreed_format(requested: int, cluster_version: int) -> int:
    """Return the most complete format that a client can read, and that the cluster's own release could restore."""
    newest = min(requested, cluster_version)
    return newest if has_named_fields(newest) else min(requested, WITH_ORIGINS)
