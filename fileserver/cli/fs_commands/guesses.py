"""Hints for the commands that people know from other tools.

Click suggests commands with a similar spelling, which would answer ``watch`` with ``touch``. These aren't aliases,
because the arguments and effects differ from those of the other tools.
"""

from __future__ import annotations

from typing import Final

_FS: Final = {
    ("mb", "bucket"): "A bucket is a top-level folder: create one with quintet-fs mkdir NAME.",
    ("buckets", "dir", "find", "tree"): "List buckets, folders and files with quintet-fs ls.",
    (
        "rb",
        "rmdir",
    ): "Delete a bucket or folder, including its files, with quintet-fs rm -r NAME/; -n lists them first.",
    ("del", "remove"): "Delete files with quintet-fs rm.",
    ("move", "rename"): "Move or rename files with quintet-fs mv.",
    ("sync", "mirror", "rsync"): "Upload what has changed with quintet-fs put, or download it with quintet-fs get.",
    ("upload", "push"): "Upload files with quintet-fs put.",
    ("download", "pull"): "Download files with quintet-fs get.",
    ("set",): "Store a value with quintet-fs write NAME CONTENT.",
    (
        "undelete",
        "rollback",
    ): "Find the first bad change with quintet-fs log, and run quintet-fs undo PATH --since VERSION.",
    ("history",): "List a file's versions with quintet-fs versions NAME, or all recent changes with quintet-fs log.",
    ("watch", "tail", "events"): "Print changes as they happen with quintet-fs log --follow.",
    ("presign",): "Create a link to a file with quintet-fs share NAME.",
    ("expire", "ttl"): "Set a file's expiry with quintet-fs touch NAME SECONDS, and show it with quintet-fs info NAME.",
    ("versioning", "retention", "protect"): "Keep and protect earlier versions with quintet-fs keep.",
    ("df",): "Show the free disk space with quintet-fs status --disk.",
    ("init", "join"): "Set up a server with quintet-fileserver init or quintet-fileserver join.",
    ("help",): "List the commands with quintet-fs --help.",
}
_USERS: Final = {
    ("list", "ls"): "List the users with quintet-fs users.",
    ("create",): "Create a user with quintet-fs users add NAME.",
    ("delete", "rm"): "Remove a user with quintet-fs users remove NAME.",
}
_MEMBERS: Final = {
    ("list", "ls"): "List the servers with quintet-fs members.",
    ("delete", "rm"): "Remove a server with quintet-fs members remove ID.",
}

HINTS: Final = {
    (*group, guess): hint
    for group, table in (((), _FS), (("users",), _USERS), (("members",), _MEMBERS))
    for guesses, hint in table.items()
    for guess in guesses
}
"""By the words that follow the program's name."""
