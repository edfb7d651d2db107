"""Damage in a server's memory that only ``bin/fs verify`` sees, so that all other checks still apply."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

import attrs

from fileserver.model.contents import content_of, loaded_pieces
from fileserver.model.files import File
from fileserver.store.views import StoreView


@attrs.define
class DamagedView:
    """Stands in for the view of a checkpoint, and flips one bit of its largest file."""

    view: StoreView
    rng: Random
    is_damaged: bool = False
    """False as long as there was no content to damage."""

    def next_slice(self, *limits: int) -> Sequence[tuple[bytes, File]]:
        """See StoreView."""
        files = dict(self.view.next_slice(*limits))
        name = max(files, key=lambda name: files[name].size, default=None)
        if name is not None and files[name].size and not self.is_damaged:
            self.is_damaged = True
            pieces = [bytearray(piece) for piece in loaded_pieces(files[name].content) if piece]
            piece = self.rng.choice(pieces)
            piece[self.rng.randrange(len(piece))] ^= 1
            files[name] = files[name]._replace(content=content_of([*map(bytes, pieces)]))
        return [*files.items()]

    def close(self) -> None:
        """See StoreView."""
        self.view.close()
