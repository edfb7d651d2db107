"""Lets a package offer names without importing their modules until somebody asks for one."""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib import import_module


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
