"""What the commands for multipart uploads do to the model."""

from __future__ import annotations

from fileserver.model import commands as c
from fileserver.model.errors import NO_UPLOAD, TOO_LARGE, Error, Invalid, Reason
from fileserver.model.events import EventKind
from lab.simulation.checks import writing
from lab.simulation.checks.file_state import FileState
from lab.simulation.checks.model_state import ModelState, Part, UploadState
from lab.simulation.checks.requests import UploadCommand, bytes_in
from lab.simulation.checks.writing import refusal

ABANDONED_SECONDS = 4
"""When simulated servers let a multipart upload expire. Real ones wait for longer than a run lasts."""


def change_upload(model: ModelState, command: UploadCommand) -> int | Error:
    """Execute a command for a multipart upload. Simulated clients send only valid numbers, and no attributes."""
    name = command.target if isinstance(command, c.CopyPart) else command.name
    key = name, command.upload
    old = model.uploads.get(key)
    others = {other: each for other, each in model.uploads.items() if other != key}
    if isinstance(command, c.BeginUpload):
        model.uploads = {**others, key: UploadState(model.deadline(ABANDONED_SECONDS))}
        return Invalid(Reason.UPLOAD_EXISTS) if old else 0
    if old is None:
        return NO_UPLOAD
    model.uploads = others
    content = bytes_in(command)
    match command:
        case c.AbortUpload():
            return 0
        case c.CompleteUpload():
            parts = [old.parts.get(int(number)) for number in content.split()]
            if not all(part and part.revision <= command.revision for part in parts):
                return Invalid(Reason.PART_CHANGED)
            content = b"".join(part.content for part in parts if part)
            model.assembled.add(content)
            new = FileState(0, 0, content, 0, 0, 0, writing.overwriting(model, command.name, ()), model.date_us)
            if len(content) > command.size_max:
                return TOO_LARGE
            return model.record(EventKind.WRITE, command.name, new, content)
        case c.CopyPart():
            if error := refusal(c.Check(command.name, command.if_version), model.past[command.name][-1]):
                return error
            content = model.past[command.name][-1].content[command.start :][: command.length]
    revision = old.revision + 1
    new_parts = {**old.parts, command.number: Part(revision, content)}
    upload = UploadState(model.deadline(ABANDONED_SECONDS), revision, new_parts)
    model.uploads = {**others, key: upload}
    return TOO_LARGE if upload.size > 2 * command.size_max else revision
