"""The definition of a fuzz target: code that reads bytes, the exceptions it may raise, and examples of its input.

``run`` passes bytes to the product and checks the result: for example, encoding it again gives the same value, chunks
of other sizes give the same result, and a refusal changes nothing. It returns a *trail*, a small value that differs
between kinds of inputs, so that the loop can keep one of each kind. Exceptions in ``declared`` count as trails, too.
All others are findings.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from random import Random
from types import ModuleType
from typing import TypeAlias
from unittest import mock

import attrs

Repair: TypeAlias = Callable[[bytes, Random], bytes]
"""Corrects an input's checksums as far as it can be decoded, so that the code after the check is reached."""


@attrs.frozen(slots=True)
class Target:
    """Code that reads bytes; see the module's docstring."""

    name: str
    modules: tuple[ModuleType, ...]
    """The modules whose lines are counted."""
    run: Callable[[bytes], Hashable]
    declared: tuple[type[Exception], ...]
    """The exceptions that ``run`` may raise."""
    examples: Callable[[], list[bytes]]
    """Returns valid inputs, written by the product itself."""
    tokens: tuple[bytes, ...] = ()
    """Pieces of the format for the mutators to insert."""
    repair: Repair | None = None
    environment: Callable[[], AbstractContextManager[None]] = nullcontext
    """The context for ``examples`` and ``run``. It reduces limits, so that short inputs reach them."""
    size_bytes_max: int = 4096
    """The largest input."""
    is_slow: bool = False
    """Whether an input takes a millisecond or more."""


def with_constants(*constants: tuple[ModuleType, str, int]) -> Callable[[], AbstractContextManager[None]]:
    """Return an environment in which constants of modules have other values."""

    @contextmanager
    def environment() -> Iterator[None]:
        with ExitStack() as stack:
            for module, name, value in constants:
                stack.enter_context(mock.patch.object(module, name, value))
            yield

    return environment
