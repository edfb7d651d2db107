"""What the commands for multipart uploads and stagings do."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import Final

from fileserver.model import commands
from fileserver.model.content.blobs import is_blob
from fileserver.model.content.contents import Content, join_all, memory_of, pieces_of
from fileserver.model.errors import STAGING_LOST, TOO_LARGE, Invalid, Reason
from fileserver.model.files import attributes_bytes
from fileserver.model.multipart import PART_ATTRIBUTES_BYTES_MAX, PARTS_MAX, MultipartUpload
from fileserver.store.commands.changes import Changes
from fileserver.store.commands.file_handlers import parameters, require_version
from fileserver.store.refused import Refused
from fileserver.store.state import State

_is_part_list: Final = re.compile(rb"[0-9]{1,5}(?: [0-9]{1,5}){0,%d}" % (PARTS_MAX - 1)).fullmatch


def put_part(
    command: commands.PutPart | commands.CopyPart, upload: MultipartUpload, content: Content, changes: Changes
) -> int:
    """Add or replace a part."""
    if not 0 < command.number <= PARTS_MAX or attributes_bytes(command.attributes) > PART_ATTRIBUTES_BYTES_MAX:
        raise Refused(Invalid(Reason.BAD_PART, (PARTS_MAX, PART_ATTRIBUTES_BYTES_MAX)))
    upload = changes.put_part(upload, command.number, content, command.attributes)
    if upload.size > 2 * command.size_max:  # Parts may go unused, but an upload that is far too large fails early.
        raise Refused(TOO_LARGE)
    if isinstance(command, commands.CopyPart):
        changes.meter.charge(0, memory_of(pieces_of(content)))
        changes.limit_pieces(upload)
    return upload.revision


def copy_part(command: commands.CopyPart, changes: Changes) -> int:
    """Make a part from a current or kept version."""
    source = changes.read_version(command.name, command.if_version, with_content=False)
    if source is not None:  # A kept version that was made current again is found by its id as well.
        source = source._replace(version=command.if_version)
    else:
        source = changes.read(command.name)
    upload = changes.open_upload(command.target, command.upload)
    file = require_version(source, command.if_version)
    content = changes.read_range(command.name, file, command.start, command.start + command.length)
    return put_part(command, upload, content, changes)


def complete_upload(command: commands.CompleteUpload, changes: Changes) -> int:
    """Join the listed parts into a file."""
    upload = changes.open_upload(command.name, command.upload)
    changes.end_upload(upload)
    listed = parameters(command.content)
    numbers = [*map(int, listed.split())] if _is_part_list(listed) else []
    if not numbers or any(left >= right for left, right in pairwise(numbers)):
        raise Refused(Invalid(Reason.BAD_PART_LIST))
    parts = [part for part in map(upload.parts.get, numbers) if part and part.revision <= command.revision]
    if len(parts) < len(numbers):
        raise Refused(Invalid(Reason.PART_CHANGED))
    if sum(part.size for part in parts) > command.size_max:
        raise Refused(TOO_LARGE)
    content = join_all(part.content for part in parts)
    attributes = changes.overwriting(command.name, command.attributes or upload.attributes)
    return changes.write(command.name, content, 0, attributes).version


def stage(
    command: commands.StagePiece
    | commands.StageBlob
    | commands.SealStaging
    | commands.DropStaging
    | commands.CopyStaging,
    session: int,
    state: State,
) -> int:
    """Change one of a session's stagings. Stagings need no permission until a command uses them."""
    stagings = state.stagings
    number = command.staging
    match command:
        case commands.StagePiece():
            stagings.add(session, number, command.content, state.clock_us)
        case commands.StageBlob():
            if not is_blob(command.size, command.checksum) or command.reserved_bytes < 0:
                raise Refused(STAGING_LOST)
            extent = state.sealer.promise(command.size, command.checksum)
            stagings.add_promised(session, number, extent, command.target, command.reserved_bytes, state.clock_us)
            return extent.blob.id.number
        case commands.SealStaging():
            stagings.seal(session, number, command.size, state.sealer)
        case commands.CopyStaging():
            stagings.copy(session, number, command.target, state.clock_us)
        case _:
            stagings.take(session, number)
    return 0
