"""No command can take a lock for data, because only the functions named here get files without ``select``."""

import ast
import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.full

PACKAGE = Path(__file__).resolve().parents[2] / "fileserver"
COMMANDS = ("cli", "backup", "client/sync", "client/history", "client/file_revert", "gateway/rest")
REQUESTS = {"ListFiles", "Dump", "DeleteAll", "RenameAll", "RevertAll", "dump_of", "list_known"}
METHODS = {"list", "scan", "dir", "dump", "mirror", "delete_all", "rename_all"}
NOT_CLIENTS = {"directory", "json", "users", "quotas"}

SHOW_EVERY_FILE = {
    "cli/fs_commands/backups/restore_only.py:_journals_of_chosen_databases",
    "cli/fs_commands/completion.py:_entries",
    "cli/fs_commands/files/listing.py:_earlier_entries",
    "cli/fs_commands/files/listing.py:_entries",
    "cli/fs_commands/files/listing.py:list_files",
    "cli/fs_commands/files/targets.py:_has_prefix",
    "cli/fs_commands/files/usage.py:_add_up",
    "gateway/rest/routes/lists.py:_Page",
    "gateway/rest/routes/overviews.py:folder_sizes",
    "gateway/rest/routes/buckets.py:_usage",
    "backup/visible_settings.py:<module>",
}
"""Functions that only show what exists, locks included."""
DO_AS_TOLD = {
    "cli/fs_commands/files/organizing.py:_Job",
    "cli/fs_commands/files/organizing.py:_folder",
    "cli/fs_commands/files/organizing.py:_names_near_targets",
    "gateway/rest/routes/folders.py:_delete_listed",
    "gateway/rest/routes/folders.py:delete",
    "gateway/rest/routes/folders.py:move",
}
"""``rm``, ``mv`` and ``cp``, and their routes."""
SAVE_EVERYTHING = {
    "backup/restoring.py:_is_restored",
    "backup/restoring.py:_send_files",
    "backup/saving.py:<module>",
    "backup/saving.py:save",
    "backup/series.py:Series",
    "backup/sources.py:OpenBackup",
}
"""A backup is the whole cluster at one instant, so it has the locks with their expiry."""
CHECK_FOR_LOCKS = {
    "backup/standby/reading.py:Side",
    "backup/standby/sending.py:Sender",
    "client/sync/folder_revert.py:revert_at_once",
    "gateway/rest/routes/archives.py:zip_response",
}
"""Functions that call ``is_lock`` for each streamed file, or leave the work to the store, which knows locks."""


def bypasses_in(source):
    """Return the top-level functions and classes that work on many files by themselves."""
    found = set()
    for definition in ast.parse(source).body:
        for call in (node for node in ast.walk(definition) if isinstance(node, ast.Call)):
            *receivers, name = ast.unparse(call.func).split(".")
            is_request = name in REQUESTS or (name in METHODS and receivers and receivers[-1] not in NOT_CLIENTS)
            only_asks_if_any_exist = "limit=1" in re.findall(r"limit=\w+", ast.unparse(call))
            if is_request and not only_asks_if_any_exist:
                found.add(getattr(definition, "name", "<module>"))
    return found


@pytest.mark.parametrize(
    "call", ["client.dir(prefix)", "self._client.scan(prefix)", "queries.Dump(prefix)", "ListFiles(prefix, limit=10)"]
)
def test_a_command_that_lists_by_itself_is_noticed(call):
    assert bypasses_in(f"def largest():\n    return {call}\ndef good():\n    return select(s, prefix)") == {"largest"}


def test_commands_get_their_files_from_select():
    found = {
        f"{path.relative_to(PACKAGE)}:{name}"
        for folder in COMMANDS
        for path in (*(PACKAGE / folder).rglob("*.py"), *PACKAGE.glob(f"{folder}.py"))
        for name in bypasses_in(path.read_text())
    }
    known = SHOW_EVERY_FILE | DO_AS_TOLD | SAVE_EVERYTHING | CHECK_FOR_LOCKS
    assert sorted(found - known) == [], 'use select, as "Choosing files" in docs/development/extending.md shows'
    assert sorted(known - found) == [], "remove these exceptions"


def test_nobody_else_defines_what_a_lock_is():
    sources = {str(path.relative_to(PACKAGE)): path.read_text() for path in PACKAGE.rglob("*.py")}
    knowing = {path for path, text in sources.items() if "LOCK_MARK" in text or "quintet-lock" in text}
    # Locks set the mark, released behaviour stores it, and the simulator has its own model. All others call `is_lock`.
    expected = ("client/locks/", "gateway/rest/routes/locks.py", "store/commands/released/", "lab/")
    others = {path for path in knowing if not path.startswith(expected)}
    assert others == {
        "model/locks/lock_marks.py",
        "store/commands/file_handlers.py",  # A write asks for a lock.
        "store/commands/shortcut.py",  # The fast path leaves such writes to the handler.
        "store/queries/due.py",  # Lifecycle rules in released cluster versions.
        "store/tables/files/packed/entries.py",  # Release 0.9.0 rejects pages that contain the mark.
    }
