"""The cluster versions that this release knows (:mod:`raftnode.versions`), and what each has added.

All servers have to apply an entry in the same way. So a new command, a new format, and any change to what an existing
command does need a new version, and must not be used before ``Store.cluster_version`` has reached it.

=======  ==========================================================================================================
version  what is new
=======  ==========================================================================================================
1        everything in release 0.2.0
2        batches of typed proposals; the command `ReportDigest`; clients without any permission can't commit empty
         transactions; an import accepts files with any version below the store's; the history records
         where transactions end, for `subscribe`, and keeps replaced content; dates, attributes and long names;
         `Copy`, `Rename`, `RenameAll`, `DeleteAll`, `CheckPrefix` and `SetKey`; multipart uploads; blobs;
         `ForgetContent`
3        the history has a budget for large content, to which `ForgetContent` is limited; `ForgetDeleted`; limits for
         the pieces of a file and the work of a proposal; renamed files have the date of the rename as well;
         snapshots have large files in columns; stagings have deadlines; `StageBlob`, and batches that name blobs;
         quotas count whole blobs; rules that keep versions, and lifecycle rules; the settings of buckets; `SetTags`;
         `CheckTags`; `AddKey`; batches have puts in columns, and the history has them in rows of plain writes;
         files have identities; `CheckIdentity`; `SetAttributes`; leases and locks
later    the commands that are declared with it, and whatever asks for its constant, such as `VERSION_4`
=======  ==========================================================================================================
"""

from __future__ import annotations

from typing import Final

FIRST_RELEASES: Final = {1: "0.2.0", 2: "0.3.0", 3: "0.4.0", 4: "0.5.0", 5: "0.6.0", 6: "0.7.0", 7: "0.8.0", 8: "0.9.0"}
"""The first release that supports each version."""
RELEASED_VERSION: Final = 7
"""The highest version that is frozen. By default, a cluster rises no further."""
UNRELEASED_VARIABLE: Final = "QUINTET_UNRELEASED"
"""The environment variable that lets a server go beyond `RELEASED_VERSION`."""
SUPPORTED_VERSION: Final = max(FIRST_RELEASES)
PREVIOUS_VERSION: Final = 5
"""The lowest version in which this release serves. Only the store meets lower ones, when it replays an old log."""

VERSION_8: Final = 8
"""The open version: no release has it yet, so it is the only one whose behaviour may change."""
VERSION_7: Final = 7
"""Counters, and writes and reverts that preserve the expiry. The clients also work with clusters that lack them."""

# For replaying the logs of older releases with the results that they had.
EMPTY_TRANSACTIONS_CHECKED_SINCE: Final = 2
REAL_FILES_SINCE: Final = 2
"""Files have dates, attributes and long names."""
BLOBS_SINCE: Final = 2
"""Large content is in blobs, which snapshots only refer to."""
RECENT_IMPORTS_SINCE: Final = 2
"""An import accepts files with any version below the store's, as a backup of a recently restored cluster has them."""
BOUNDED_WORK_SINCE: Final = 3
ORIGINS_SINCE: Final = 3
"""Files keep their identities, and have the dates of their renames."""
EDITS_SINCE: Final = 3
STAGING_DEADLINES_SINCE: Final = 3
UNUSED_BYTES_COUNT_SINCE: Final = 3
"""Quotas count whole blobs, also if a file or an upload has only a range of one."""
VERSION_4: Final = 4
VERSION_5: Final = 5
