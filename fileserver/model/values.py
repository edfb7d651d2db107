"""The decorators for the model's types.

attrs compiles the methods of each class that it gets, which takes half a millisecond. The model has 150 types, and a
short program uses a dozen. So these decorators only make the class with its slots, and attrs supplies the rest when it
is first needed. From then on the class has the same methods as if attrs had made it, and is as fast. Most
values are only created and read, so what that needs is generated separately, which takes half as long.

Each annotation of such a class must be a field, and its methods can't use ``super()`` without arguments.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast, dataclass_transform

import attrs

__all__ = ["TRAILING", "declared_fields", "frozen", "mutable", "replace", "value"]

T = TypeVar("T")

_FOR_FIELDS: Final = ("__init__", "__attrs_attrs__", "__match_args__")
"""What it takes to create a value, to match it, and to declare a subclass."""
_GENERATED: Final = ("__repr__", "__eq__", "__hash__", "__getstate__", "__setstate__")
"""The other members that attrs adds to a class."""
TRAILING: Final = "trailing"
"""A key in an inherited field's metadata. `frozen` puts such a field last, so that the others keep their places."""
_FIELDS: Final[dict[type, dict[str, object]]] = {}


@dataclass_transform(frozen_default=True, field_specifiers=(attrs.field,))
def value(cls: type[T]) -> type[T]:
    """Turn a class into an immutable value with named fields.

    Only mypy enforces the immutability. Every request creates several values, and ``attrs.frozen`` would take twice as
    long to construct them.
    """
    return _with_slots(cls, (), _GENERATED, partial(attrs.define, unsafe_hash=True, weakref_slot=False))


if TYPE_CHECKING:  # Type checkers know what attrs' own decorator does.
    from attrs import define as mutable
    from attrs import frozen
else:

    def frozen(cls: type[T]) -> type[T]:
        """Do what ``attrs.frozen`` does."""
        define = partial(attrs.frozen, field_transformer=_trailing_last)
        return _with_slots(cls, _weakref_slot(cls), (*_GENERATED, "__setattr__", "__delattr__"), define)

    def mutable(cls: type[T]) -> type[T]:
        """Do what ``attrs.define`` does."""
        return _with_slots(cls, _weakref_slot(cls), _GENERATED, attrs.define)


def _weakref_slot(cls: type) -> tuple[str, ...]:
    return () if any(base.__weakrefoffset__ for base in cls.__bases__) else ("__weakref__",)


def _trailing_last(_cls: type, fields: list[attrs.Attribute[Any]]) -> list[attrs.Attribute[Any]]:
    return sorted(fields, key=lambda field: TRAILING in field.metadata)


def declared_fields(kind: type) -> Mapping[str, object]:
    """Return the fields of a value, each with what its declaration assigns, or else ``attrs.NOTHING``.

    Unlike ``attrs.fields``, this doesn't let attrs generate the methods.
    """
    return _FIELDS[kind]


def replace(original: T, /, **fields: object) -> T:
    """Return a copy of a value with some fields replaced. mypy doesn't let ``attrs.evolve`` take values."""
    return attrs.evolve(original, **fields)  # type: ignore[misc]


def _with_slots(
    declared: type[T], other_slots: tuple[str, ...], generated: tuple[str, ...], define: Callable[..., type]
) -> type[T]:
    """Return a class like ``declared`` with a slot for each field, and a `_Pending` for what attrs generates."""

    def define_copy(**options: bool) -> type:
        # attrs modifies the class that it gets, and several threads can be here at once, so each uses its own copy.
        # A lock would be worse: a fork could inherit it while it is held.
        copy = type(declared.__name__, declared.__bases__, namespace)
        return define(copy, **options)

    def add_fields() -> None:
        defined = define_copy(repr=False, eq=False, unsafe_hash=False, getstate_setstate=False)
        for name in _FOR_FIELDS:
            setattr(built, name, vars(defined)[name])

    def complete() -> None:
        # Without this reference, the garbage collector could empty a class that has no fields during the loop.
        defined = define_copy()
        # The methods from attrs refer to fields by name and never to their class, so another class can use them.
        for name, member in vars(defined).items():
            if name in (*generated, *_FOR_FIELDS) or name not in vars(built):
                setattr(built, name, member)

    inherited = _FIELDS.get(declared.__bases__[0], {})
    namespace = {name: each for name, each in vars(declared).items() if name not in ("__dict__", "__weakref__")}
    namespace["__qualname__"] = declared.__qualname__
    namespace["__annotations__"] = declared.__annotations__
    members = dict(namespace)
    fields = {name: members.pop(name, attrs.NOTHING) for name in declared.__annotations__}
    members |= {name: _Pending(complete) for name in generated}
    members |= {name: _Pending(add_fields) for name in _FOR_FIELDS}
    inherits_init = not fields and len(declared.__bases__) == 1 and "__attrs_post_init__" not in members
    if inherits_init:
        del members["__init__"]
    members["__slots__"] = (*(name for name in fields if name not in inherited), *other_slots)
    built: Any = type(declared.__name__, declared.__bases__, members)
    _FIELDS[built] = inherited | fields
    return cast("type[T]", built)


class _Pending:
    """Stands for a member of a class until it is used. Then ``complete`` replaces it."""

    def __init__(self, complete: Callable[[], None]) -> None:
        self._complete: Final = complete

    def __set_name__(self, owner: type, name: str) -> None:
        self._owner = owner
        self._name = name

    def __get__(self, instance: object, owner: type) -> object:
        self._complete()
        member = vars(self._owner)[self._name]
        return member.__get__(instance, owner) if hasattr(member, "__get__") else member
