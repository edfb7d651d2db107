"""Copies of short files take no more memory after a restart than before."""

from __future__ import annotations

from fileserver.model.commands import Write
from fileserver.store.formats.short_values import ShortValues
from tests.support.store.commands import new_store, propose, restored, run


def test_equal_content_and_attributes_are_loaded_once() -> None:
    store = new_store()
    for folder in (b"a", b"b"):
        for number in range(600):
            attributes = (("note", f"{number:500}"),)
            run(store, propose(Write(b"%b/%d" % (folder, number), b"%1000d" % number, attributes=attributes)))
    again = restored(store.snapshot())
    original, copy = again.lookup(b"a/3"), again.lookup(b"b/3")
    assert copy == store.lookup(b"b/3")
    assert copy.content is original.content
    assert copy.attributes[0][1] is original.attributes[0][1]


def test_only_recent_values_are_remembered() -> None:
    values = ShortValues()
    first = values.share([b"%70d" % number for number in range(300_000)])[0]
    assert values.share([bytes(bytearray(first))])[0] is not first
