"""Tells the denials that ordinary use causes from those that belong in the audit log.

A permission for ``teams/red/`` includes neither ``teams`` nor ``teams/red``. But any program that handles a path has to
ask whether the folders on the way are files, and S3 clients and mounts do that too. Such a lookup is still denied, but
recording it would bury the attempts that an auditor looks for.
"""

from __future__ import annotations

from itertools import chain
from typing import Final

from fileserver.model.access.users import Rights
from fileserver.model.files import Name
from fileserver.model.names import FIRST_SUFFIX
from fileserver.model.s3.buckets import BucketSettings

_LOOKUPS: Final = ("stat", "info", "instant", "versions", "log")


def is_on_the_way(title: str, name: Name, rights: Rights, bucket: BucketSettings) -> bool:
    """Return whether a denied query asks for no content, and only about a folder that leads to readable files.

    ``title`` names the query in the audit log, and ``bucket`` has the settings of the folder's bucket.
    """
    if title in _LOOKUPS:
        folder = name.removesuffix(b"/") + b"/"
    elif title in ("list", "rules") and name.endswith(FIRST_SUFFIX):  # Clients test a whole prefix that way.
        folder = name.removesuffix(FIRST_SUFFIX)
    elif title == "rules":  # S3 looks up a bucket's rules for its public objects too.
        folder = name
    else:
        return False
    public = (prefix for _, prefix in bucket.shown_permissions)
    return any(each.startswith(folder) for each in chain(rights.read, public))
