"""Makes loading cheap: packages can import their modules on demand, and the garbage collector can skip them."""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Final

_OBJECTS_PER_COLLECTION: Final = 100_000


@contextmanager
def lasting_objects(*, frozen_above: int = 0) -> Iterator[None]:
    """Collect no garbage in a block that only builds lasting objects. If there are enough of them, then freeze them.

    Modules are such objects. Searching them for garbage would take a quarter of the time to load them.
    """
    collects = gc.isenabled()
    gc.disable()
    try:
        yield
        if gc.get_count()[0] > frozen_above:
            gc.freeze()
    finally:
        if collects:
            gc.enable()


@contextmanager
def rare_collections() -> Iterator[None]:
    """Search for garbage less often in a block that builds large listings. Few of their objects are in cycles."""
    thresholds = gc.get_threshold()
    gc.set_threshold(_OBJECTS_PER_COLLECTION)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def lazy_names(package_name: str, *modules: str) -> tuple[Callable[[str], object], Callable[[], list[str]]]:
    """Return ``__getattr__`` and ``__dir__`` for a package, which find the rest of its ``__all__`` in these modules.

    The modules are named relative to the package, and are imported in turn until one has the name.
    """
    package = sys.modules[package_name]

    def find(name: str) -> object:
        for each in modules if name in package.__all__ else ():
            if hasattr(module := import_module(f"{package_name}.{each}"), name):
                setattr(package, name, getattr(module, name))
                return getattr(module, name)
        raise AttributeError(f"module {package_name!r} has no attribute {name!r}", name=name, obj=package)

    return find, lambda: sorted({*vars(package), *package.__all__})
