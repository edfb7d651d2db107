"""Hints for the commands that people know from other tools.

Click suggests commands with a similar spelling, which would answer ``watch`` with ``touch``. These aren't aliases,
because the arguments and effects differ from those of the other tools.
"""

from __future__ import annotations

from typing import Final

_FS: Final = {
    ("mb", "bucket"): "A bucket is a top-level folder: create one with bin/fs mkdir NAME.",
    ("buckets", "dir", "find", "tree"): "List buckets, folders and files with bin/fs ls.",
    ("rb", "rmdir"): "Delete a bucket or folder, including its files, with bin/fs rm -r NAME/; -n lists them first.",
    ("del", "remove"): "Delete files with bin/fs rm.",
    ("move", "rename"): "Move or rename files with bin/fs mv.",
    ("sync", "mirror", "rsync"): "Upload what has changed with bin/fs put, or download it with bin/fs get.",
    ("upload", "push"): "Upload files with bin/fs put.",
    ("download", "pull"): "Download files with bin/fs get.",
    ("set",): "Store a value with bin/fs write NAME CONTENT.",
    ("undelete", "rollback"): "Find the first bad change with bin/fs log, and run bin/fs undo PATH --since VERSION.",
    ("history",): "List a file's versions with bin/fs versions NAME, or all recent changes with bin/fs log.",
    ("watch", "tail", "events"): "Print changes as they happen with bin/fs log --follow.",
    ("presign",): "Create a link to a file with bin/fs share NAME.",
    ("expire", "ttl"): "Set a file's expiry with bin/fs touch NAME SECONDS, and show it with bin/fs info NAME.",
    ("versioning", "retention", "protect"): "Keep and protect earlier versions with bin/fs keep.",
    ("df",): "Show the free disk space with bin/fs status --disk.",
    ("init", "join"): "Set up a server with bin/fileserver init or bin/fileserver join.",
    ("help",): "List the commands with bin/fs --help.",
}
_USERS: Final = {
    ("list", "ls"): "List the users with bin/fs users.",
    ("create",): "Create a user with bin/fs users add NAME.",
    ("delete", "rm"): "Remove a user with bin/fs users remove NAME.",
}
_MEMBERS: Final = {
    ("list", "ls"): "List the servers with bin/fs members.",
    ("delete", "rm"): "Remove a server with bin/fs members remove ID.",
}

HINTS: Final = {
    (*group, guess): hint
    for group, table in (((), _FS), (("users",), _USERS), (("members",), _MEMBERS))
    for guesses, hint in table.items()
    for guess in guesses
}
"""By the words that follow the program's name."""
