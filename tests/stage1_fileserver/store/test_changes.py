"""What handlers can rely on, beyond what today's commands show."""

from __future__ import annotations

import pytest

from fileserver.model.access.users import Rights
from fileserver.model.errors import DENIED
from fileserver.store.commands.changes import Changes, Role
from fileserver.store.refused import Refused
from tests.support.store.commands import new_store, run, write

RIGHTS = Rights.of([(b"write", b"a/"), (b"read", b"b/")])


def test_a_scan_includes_uncommitted_changes() -> None:
    store = new_store()
    run(store, write(b"a/1"), write(b"a/3"), write(b"a/4"), write(b"b/1"))
    changes = Changes(store, 1, RIGHTS, b"", is_staging_lost=False)
    changes.delete(b"a/1")
    changes.put(b"a/4", b"", 0, ())
    changes.put(b"a/2", b"", 0, ())
    assert [(name, file.version) for name, file in changes.scan(b"a/")] == [(b"a/2", 7), (b"a/3", 2), (b"a/4", 6)]
    assert store.version == 4


@pytest.mark.parametrize(
    ("method", "arguments"),
    [
        ("read", (b"c",)),
        ("open", (b"b/1",)),
        ("scan", (b"a",)),
        ("put", (b"b/1", b"", 0, ())),
        ("append", (b"b/1", b"", 0, ())),
        ("update", (b"b/1", 0, ())),
        ("delete", (b"b/1",)),
        ("state_as", (Role.OPERATOR,)),
        ("state_as", (Role.ADMIN, b"a/")),
    ],
)
def test_every_way_to_a_file_checks_permissions(method: str, arguments: tuple[object, ...]) -> None:
    changes = Changes(new_store(), 1, RIGHTS, b"", is_staging_lost=False)
    with pytest.raises(Refused) as refused:
        getattr(changes, method)(*arguments)
    assert refused.value.error == DENIED
