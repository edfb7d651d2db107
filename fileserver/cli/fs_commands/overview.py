"""The list of commands in ``bin/fs --help``.

Each summary repeats the first sentence of its command's help, and a test compares the two. Loading all commands for
these lines would take longer than running one.
"""

from typing import Final

SECTIONS: Final = {
    "Files and folders": {
        "ls": "List the files and folders in a folder.",
        "cat": "Print the content of files, one after the other.",
        "put": "Upload files or whole directories.",
        "get": "Download files or whole folders.",
        "cp": "Copy files and folders within the cluster.",
        "mv": "Move or rename files and folders.",
        "rm": "Delete files and folders.",
        "mkdir": "Create empty folders.",
        "du": "Show the size of a folder and of each folder below it.",
        "info": "Describe a file, with its date, protection and attributes.",
        "share": "Print a link to a file that works without signing in.",
        "mount": "Mount a folder as a local directory.",
    },
    "Single files, for scripts": {
        "read": "Print a file's content unchanged.",
        "write": "Write a file and print its version.",
        "append": "Append to a file, or create it, and print its version.",
        "cas": "Write a file only if it is at VERSION (compare-and-swap).",
        "incr": "Add to a counter and print the new number.",
        "delete": "Delete a file; with VERSION, only if the version matches.",
        "touch": "Set a file to expire SECONDS from now.",
        "stat": "Print a file's version, size and expiry.",
        "list": "List the files whose names begin with PREFIX.",
        "lock": "Run a command on one machine at a time.",
    },
    "History": {
        "log": "List changes, oldest first.",
        "versions": "List a file's readable versions, newest first.",
        "undo": "Take back some changes, and keep all others.",
        "revert": "Revert a file or folder to an earlier version.",
        "keep": "Set or list the retention rules that keep earlier versions.",
        "purge": "Permanently delete the earlier versions of a file.",
        "notify": "Post the changes under PREFIX to a URL, until stopped.",
    },
    "Backups": {
        "backup": "Back up all files, users and quotas to FILE, or into DIR.",
        "restore": "Restore a whole backup, or selected files from it.",
        "copy": "Copy the files under PREFIX to another running cluster.",
    },
    "Users and security": {
        "login": "Save the connection settings for later commands.",
        "logout": "Delete the saved login.",
        "users": "List or manage users, their permissions and their secrets.",
        "quota": "Set a quota for the files under PREFIX, or list all quotas.",
        "domain": "Show or set the cluster's public names and their certificates.",
        "certificates": "Generate server and client certificates in DIRECTORY.",
    },
    "The cluster": {
        "status": "Show each server's status and problems.",
        "health": "Check that all servers are healthy, and suggest fixes.",
        "top": "Show the busiest clients and folders, and who holds locks.",
        "members": "List, add, remove or replace the cluster's servers.",
        "leader": "Show the leader's id and address, or transfer leadership.",
        "verify": "Check that all servers hold identical files.",
        "stop": "Shut down all servers of the cluster.",
    },
    "The shell": {
        "completion": "Print a shell's tab completion script.",
    },
}
