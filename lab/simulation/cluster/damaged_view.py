"""Damage in a server's memory that only ``bin/fs verify`` sees, so that all other checks still apply."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

import attrs

from fileserver.model.content.contents import as_content
from fileserver.model.files import File
from fileserver.store.tables.files.views import StoreView
from lab.simulation.checks.blobs import BlobBytes


@attrs.define
class DamagedView:
    """Stands in for the view of a checkpoint, and flips one bit of its largest file."""

    view: StoreView
    rng: Random
    blob_bytes: BlobBytes
    is_damaged: bool = False
    """False as long as there was no content to damage."""

    @property
    def closed(self) -> bool:
        """See StoreView."""
        return self.view.closed

    def step(self, *limits: int) -> Sequence[tuple[bytes, File]]:
        """See StoreView."""
        files = dict(self.view.step(*limits))
        name = max(files, key=lambda name: files[name].size, default=None)
        if name is not None and files[name].size and not self.is_damaged:
            self.is_damaged = True
            data = bytearray(self.blob_bytes.of(files[name].content))
            data[self.rng.randrange(len(data))] ^= 1
            files[name] = files[name]._replace(content=as_content(bytes(data)))
        return [*files.items()]

    def close(self) -> None:
        """See StoreView."""
        self.view.close()
