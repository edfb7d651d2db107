"""Works out which files a request reads, changes or deletes, for the access log.

Every protocol ends in the model's commands and queries, so the files are taken from those and not from a URL. A new
route of the gateway is therefore covered by itself, and a new command or query needs a case here.
"""

from __future__ import annotations

from typing import Final

from fileserver.model import commands, queries
from fileserver.model.files import Name
from fileserver.model.names import path_of, stem_of

_ON_ONE_FILE: Final = (
    queries.Read,
    commands.Write,
    commands.Cas,
    commands.Delete,
    commands.Append,
    commands.Patch,
    commands.Truncate,
    commands.Touch,
    commands.AddToCounter,
    commands.SetAttributes,
    commands.SetTags,
    commands.Revert,
    commands.MarkDeleted,
    commands.DeleteVersion,
    commands.PutPart,
    commands.CompleteUpload,
    commands.Extend,
    commands.Prepend,
    commands.Increment,
    commands.Fetch,
    commands.ImportFile,
    commands.ImportVersion,
)
_ON_RANGE: Final = (queries.ReadRange, queries.Locate, queries.FindVersion)
_ON_TWO_FILES: Final = (commands.Copy, commands.CopyVersion, commands.CopyPart, commands.Rename)


class AccessedFiles:
    """The files and prefixes of one request, in order and without repetitions."""

    __slots__ = ("names", "prefixes")

    def __init__(self) -> None:
        self.names: dict[Name, None] = {}
        self.prefixes: dict[Name, None] = {}

    def add(self, request: object) -> None:
        """Add what a proposal, command or query accesses. Only the answer to a `ReadEntry` names its file."""
        if isinstance(request, commands.Proposal):
            for command in request.commands:
                self.add(command)
        elif isinstance(request, _ON_ONE_FILE) or (isinstance(request, _ON_RANGE) and request.length):
            self.names[request.name] = None
        elif isinstance(request, _ON_TWO_FILES):
            self.names |= dict.fromkeys((request.name, request.target))
        else:
            self._add_bulk(request)

    def _add_bulk(self, request: object) -> None:
        match request:
            case queries.ReadMany():
                self.names |= dict.fromkeys(request.names)
            case commands.Purge(is_prefix=False):
                self.names[request.name] = None
            case commands.Purge() | commands.DeleteAll() | commands.RevertAll():
                self.prefixes[request.name] = None
            case commands.RenameAll():
                self.prefixes |= dict.fromkeys((request.name, request.target))
            case commands.Flush():
                self.prefixes[b""] = None
            case queries.Dump() if request.version:
                self.names[request.prefix] = None
            case queries.Dump(only_settings=False) | queries.Watch(with_content=True):
                self.prefixes[request.prefix] = None

    def fields(self) -> dict[str, object]:
        """Return the fields of the log's line."""
        # A prefix can end within an escape or a character. Without that end, it still begins all paths that it covers.
        prefixes = [stem_of(path_of(each)).decode(errors="ignore") for each in self.prefixes]
        paths = [path_of(each).decode("utf-8", "backslashreplace") for each in self.names] + prefixes
        fields: dict[str, object] = {}
        if len(paths) == 1:
            fields["file"] = paths[0]
        elif paths:
            fields["files"] = paths
        if prefixes:
            fields["prefixes"] = prefixes
        return fields
