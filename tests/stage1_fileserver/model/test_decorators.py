"""A class from `value`, `frozen` or `mutable` behaves like one from attrs, whatever is done with it first."""

from __future__ import annotations

import copy
import inspect
import pickle
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any

import attrs
import pytest

from fileserver.client import FileVersion, results
from fileserver.model import admin, answers, commands, errors, queries, quotas
from fileserver.model.access import users
from fileserver.model.content import blobs
from fileserver.model.keeping.kept import Fate
from fileserver.model.values import declared_fields, frozen, mutable, value
from fileserver.protocol import reply_parser, requests

FROM_ATTRS = blobs.Blob, Fate


def declare(decorate: Any) -> Any:
    @decorate
    class Base:
        name: str
        size: int = 1

    @decorate
    class Derived(Base):
        size: int = 2
        secrets: list[str] = attrs.field(factory=list, repr=False, eq=False)

    return Derived


def assign(instance: Any) -> object:
    try:
        instance.name = "b"
    except attrs.exceptions.FrozenInstanceError:
        return "frozen"
    return instance.name


USES: dict[str, Callable[[Any], object]] = {
    "repr": lambda kind: repr(kind("a")),
    "equality": lambda kind: [kind("a") == each for each in (kind("a", 2, ["x"]), kind("b"), kind.__base__("a", 2))],
    "hash": lambda kind: len({kind("a"), kind("a"), kind("b")}),
    "fields": lambda kind: [(each.name, each.default, each.type) for each in attrs.fields(kind)],
    "patterns": lambda kind: kind.__match_args__,
    "signature": lambda kind: str(inspect.signature(kind)),
    "slots": lambda kind: (kind.__slots__, kind.__base__.__slots__, hasattr(kind("a"), "__dict__")),
    "copy": lambda kind: attrs.astuple(copy.deepcopy(kind("a", 3, ["x"]))),
    "unpickling": lambda kind: kind.__new__(kind).__setstate__({"name": "a"}),
    "assignment": lambda kind: assign(kind.__new__(kind)),
    "subclass": lambda kind: repr(type("Plain", (kind,), {})("a")),
    "attrs subclass": lambda kind: assign(attrs.define(type("More", (kind,), {}))("a")),
}


@pytest.mark.parametrize("use", USES.values(), ids=USES)
@pytest.mark.parametrize(
    ("ours", "theirs"), [(value, partial(attrs.define, unsafe_hash=True, weakref_slot=False)), (frozen, attrs.frozen)]
)
def test_the_first_use_and_later_ones_are_as_with_attrs(ours: Any, theirs: Any, use: Callable[[Any], object]) -> None:
    kind = declare(ours)
    assert use(kind) == use(kind) == use(declare(theirs))


def test_after_the_first_use_the_methods_are_plain_functions() -> None:
    kind = declare(value)
    kind("a")
    assert inspect.isfunction(vars(kind)["__init__"])
    repr(kind("a"))
    assert all(inspect.isfunction(vars(kind)[name]) for name in ("__init__", "__eq__", "__hash__"))


@pytest.mark.parametrize("name", sorted(USES.keys() - {"hash"}))
def test_a_mutable_class_is_as_with_attrs(name: str) -> None:
    use = USES[name]
    kind = declare(mutable)
    assert use(kind) == use(kind) == use(declare(attrs.define))


def test_a_mutable_class_has_no_hash() -> None:
    with pytest.raises(TypeError, match="unhashable"):
        hash(declare(mutable)("a"))


def test_results_can_be_pickled_and_weakly_referenced() -> None:
    arguments: dict[str, Any] = dict.fromkeys(attrs.fields_dict(FileVersion))
    version = FileVersion(**arguments)
    assert pickle.loads(pickle.dumps(version)) == version
    assert weakref.ref(version)() is version


@pytest.mark.parametrize(
    "module", [admin, answers, blobs, commands, errors, queries, quotas, users, reply_parser, requests, results]
)
def test_the_types_keep_to_what_the_decorators_support(module: object) -> None:
    for kind in vars(module).values():
        is_decorated = isinstance(kind, type) and "__attrs_attrs__" in vars(kind)  # A plain subclass declares nothing.
        if is_decorated and kind not in FROM_ATTRS:
            from_attrs = attrs.fields_dict(Fate) if issubclass(kind, Fate) else ()
            assert [*declared_fields(kind), *from_attrs] == [*attrs.fields_dict(kind)]
            for member in vars(kind).values():
                function = getattr(member, "fget", member)
                assert not inspect.isfunction(function) or "__class__" not in function.__code__.co_freevars
