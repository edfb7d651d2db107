"""What the log can hold: the checks for the fields of commands, by their annotations, and for whole proposals.

A server that can't read an entry has to stop. So the same checks run before a proposal is encoded and after it is
decoded.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from operator import lt
from typing import Any, Final, get_args

import attrs

from fileserver.model.commands import (
    DECLARATIONS,
    NOTE_BYTES_MAX,
    Command,
    Grant,
    ImportFile,
    ImportVersion,
    KeyedId,
    Proposal,
    RequestId,
    SetUser,
    SetUserWithExpiry,
    StagePiece,
    TransactionCommand,
    content_in,
)
from fileserver.model.files import (
    ATTRIBUTES_BYTES_MAX,
    FLAGS_ATTRIBUTE,
    FLAGS_MAX,
    MAX_EXPTIME_SECONDS,
    NAME_BYTES_MAX,
    attributes_bytes,
)
from fileserver.model.formats.released.origins import ORIGIN_KEY, is_folded_origin, unfold_origin

_INT_LIMIT: Final = 1 << 63
_IN_TRANSACTIONS: Final = frozenset(get_args(TransactionCommand))
_NEVER_STAGED: Final = {SetUser, SetUserWithExpiry, Grant, StagePiece}
_TAKE_STAGINGS: Final = {cls for cls in DECLARATIONS if "content" in attrs.fields_dict(cls)} - _NEVER_STAGED
match_note: Final = re.compile(rb"[!-~]{1,%d}" % NOTE_BYTES_MAX).fullmatch
_match_flags: Final = re.compile("[1-9][0-9]{0,10}").fullmatch


def _is_int(field: Any) -> bool:
    return type(field) is int and -_INT_LIMIT <= field < _INT_LIMIT


def _is_name(field: Any) -> bool:
    return type(field) is bytes and len(field) <= NAME_BYTES_MAX


def _is_short(field: Any) -> bool:
    """Return whether a value fits into a column of strings, which has one byte for each size."""
    return type(field) is bytes and len(field) < 1 << 8


def _is_request_id(once: RequestId) -> bool:
    is_valid = _is_short(once.client) and _is_int(once.number)
    if type(once) is KeyedId:
        return is_valid and type(once.note) is bytes and match_note(once.note) is not None
    return is_valid


def are_attributes(field: Any) -> bool:
    """Return whether a value consists of pairs of strings in order of key, and those that servers set are valid."""
    if type(field) is not tuple:
        return False
    if not field:
        return True
    # A transaction can have over 100,000 pairs, so nothing here loops in Python.
    if {*map(type, field)} != {tuple} or {*map(len, field)} != {2}:
        return False
    keys, texts = zip(*field, strict=True)
    if {*map(type, keys + texts)} != {str} or not all(map(lt, keys, keys[1:])):
        return False
    if keys[0] == ORIGIN_KEY and not is_folded_origin(texts[0]):
        return False
    if FLAGS_ATTRIBUTE not in keys:
        return True
    flags = texts[keys.index(FLAGS_ATTRIBUTE)]
    return _match_flags(flags) is not None and int(flags) <= FLAGS_MAX


def _are_new_attributes(field: Any) -> bool:
    if field == ():
        return True
    return are_attributes(field) and field[0][0] != ORIGIN_KEY and attributes_bytes(field) <= ATTRIBUTES_BYTES_MAX


_CHECKS: Final[Mapping[object, Callable[[Any], bool]]] = {
    "int": _is_int,
    "bool": lambda field: type(field) is bool,
    "bytes": lambda field: type(field) is bytes,
    "Name": _is_name,
    "Content": lambda field: type(field) in (bytes, tuple),
    "Exptime": lambda field: type(field) is int and -_INT_LIMIT <= field <= MAX_EXPTIME_SECONDS,
    "Attributes": _are_new_attributes,
}
"""By annotation. A command with any other annotation makes the import of this module fail."""
_FIELDS: Final = {cls: [(each.name, _CHECKS[each.type]) for each in attrs.fields(cls)] for cls in DECLARATIONS}


def check_proposal(proposal: Proposal, cluster_version: int) -> None:
    """Raise ValueError unless the log of a cluster with this version can hold a proposal."""
    commands = proposal.commands
    once = proposal.once
    author = proposal.author
    for command in commands:
        declaration = DECLARATIONS[type(command)]
        for name, is_valid in _FIELDS[type(command)]:
            if not is_valid(getattr(command, name)) and not _restores_origin(command, name):
                raise ValueError(f"invalid {name} in {declaration.title}: {getattr(command, name)!r:.50}")
    if proposal.is_too_new_for(cluster_version):
        raise ValueError(f"a command needs a higher cluster version than {cluster_version}")
    if not proposal.is_transaction:
        if len(commands) != 1:
            raise ValueError(f"a proposal that isn't a transaction has {len(commands)} commands")
    elif not _IN_TRANSACTIONS.issuperset(map(type, commands)):
        raise ValueError("a transaction has a command that can't be part of one")
    if once is not None and not _is_request_id(once):
        raise ValueError(f"invalid request id: {once!r:.80}")
    if author is not None and not (_is_short(author.name) and _is_int(author.credential)):
        raise ValueError(f"invalid author: {author!r:.80}")
    if proposal.staged is not None:
        _check_staging(proposal, proposal.staged.number, proposal.staged.sizes)


def _restores_origin(command: Command, field: str) -> bool:
    """Return whether a field has valid attributes with an origin, which only an import can set."""
    if field != "attributes" or not isinstance(command, ImportFile | ImportVersion):
        return False
    return are_attributes(command.attributes) and _are_new_attributes(unfold_origin(command.attributes)[0])


def _check_staging(proposal: Proposal, number: int, sizes: tuple[int, ...]) -> None:
    commands = proposal.commands
    if not all(_is_int(each) and each >= 0 for each in (number, *sizes)):
        raise ValueError(f"invalid staging: {proposal.staged!r:.80}")
    if len(sizes) != len(commands) and (sizes or len(commands) > 1):
        raise ValueError(f"a staging has {len(sizes)} sizes for {len(commands)} commands")
    for command, size in zip(commands, sizes or (1,), strict=False):
        if content_in(command) or (size and type(command) not in _TAKE_STAGINGS):
            raise ValueError(f"{DECLARATIONS[type(command)].title} can't get its content from a staging")
