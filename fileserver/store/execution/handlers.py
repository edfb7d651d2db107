"""The function for each operation of a batch."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, TypeAlias

from fileserver.store.commands import (
    ADD,
    APPEND,
    CAS,
    CHECKPOINT,
    DELETE,
    DIGEST,
    DROP,
    EXTEND,
    FETCH,
    FLUSH,
    IMPORT,
    IMPORT_END,
    IMPORT_FILE,
    PART,
    PREPEND,
    REMOVE_USER,
    SET_QUOTA,
    SET_USER,
    STAGED,
    TOUCH,
    WRITE,
    Name,
    Result,
)
from fileserver.store.contents import Content
from fileserver.store.execution import checkpoints, files, imports, memcached, quotas, staging, users
from fileserver.store.state import State

Handler: TypeAlias = Callable[[State, int, Name, int, int, Content | int], Result]


_CHANGES: Final[Mapping[int, Handler]] = {
    WRITE: files.write,
    CAS: files.cas,
    DELETE: files.delete,
    APPEND: files.append,
    TOUCH: files.touch,
    EXTEND: memcached.extend,
    PREPEND: memcached.prepend,
    ADD: memcached.add,
    FETCH: memcached.fetch,
    FLUSH: memcached.flush,
}
_OTHERS: Final[Mapping[int, Handler]] = {
    PART: staging.part,
    DROP: staging.drop,
    IMPORT: imports.begin_import,
    IMPORT_FILE: imports.import_file,
    IMPORT_END: imports.end_import,
    SET_USER: users.set_user,
    REMOVE_USER: users.remove_user,
    SET_QUOTA: quotas.set_quota,
    CHECKPOINT: checkpoints.checkpoint,
    DIGEST: checkpoints.digest,
}


def _with_staged(handlers: Mapping[int, Handler]) -> dict[int, Handler]:
    """Add the same commands with contents that were sent ahead."""
    return {**handlers, **{operation | STAGED: run for operation, run in handlers.items()}}


HANDLERS: Final = _with_staged({**_CHANGES, **_OTHERS})
HANDLERS_DURING_IMPORT: Final = _with_staged({**dict.fromkeys(_CHANGES, imports.refuse), **_OTHERS})
