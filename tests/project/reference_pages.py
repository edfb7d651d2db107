"""Writes the pages of docs/reference that follow from the code. An argument names another folder for them."""

from __future__ import annotations

import re
import sys
import textwrap
import tomllib
from collections.abc import Callable, Iterator
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

from fileserver.model.commands import DECLARATIONS
from fileserver.model.versions import PREVIOUS_VERSION
from fileserver.protocol.grammar import GRAMMAR

REFERENCE: Final = Path(__file__).resolve().parents[2] / "docs" / "reference"
HOW_TO_UPDATE: Final = ".venv/bin/python -m tests.project.reference_pages"
_NOTICE: Final = f"<!-- Don't edit this page. It is written by: {HOW_TO_UPDATE} -->"
_WIDTH: Final = 120

_REQUESTS: Final = """A minimal client needs only [`read`](#read), [`write`](#write), [`cas`](#cas) and
[`delete`](#delete), plus [`auth`](#auth) if the cluster has users. [The line protocol](protocol.md) explains the
format, replies and errors. Quintet's own programs also use [internal requests](internal-requests.md)."""
_INTERNAL: Final = """Quintet's own programs send these requests, and other clients can ignore them. They follow the
format of [the line protocol](protocol.md): fields in brackets are optional, and a line with `<numbytes>` is followed by
content. [All requests](requests.md) lists those for applications."""
_LEGACY: Final = "These requests have been superseded, and remain for compatibility."
_NOTATION: Final = """The entries below are in alphabetical order. Fields in brackets are optional, and a line with
`<numbytes>` is followed by content. A *tombstone* records a deletion under a retention rule; S3 calls it a delete
marker."""

DESCRIPTIONS: Final = Path(__file__).with_name("request_descriptions.toml")
_TEXTS: Final = tomllib.loads(DESCRIPTIONS.read_text())
REPLIES: Final = _TEXTS["replies"]


def _filled(text: str, indent: str = "") -> str:
    first = "- " if indent else ""
    unbroken = re.sub(r"\[[^]]*\]\(.*?\)", lambda link: link[0].replace(" ", "\0"), " ".join(text.split()))
    return textwrap.fill(
        unbroken,
        _WIDTH,
        initial_indent=first,
        subsequent_indent=indent,
        break_long_words=False,
        break_on_hyphens=False,
    ).replace("\0", " ")


class Description(NamedTuple):
    """What the reference says about one request."""

    word: str
    audience: str
    topic: str
    text: str


def descriptions() -> Iterator[Description]:
    """Yield the description of each request, in the order of the index."""
    for audience in ("public", "internal", "legacy"):
        for topic, texts in _TEXTS[audience].items():
            for word, text in texts.items():
                yield Description(word, audience, topic, " ".join(text.split()))


def sections_about(word: str) -> list[str]:
    """Return links to the sections of the protocol's page that describe a request, preferably in a table."""
    page = "protocol.md"
    sections = {
        f"[{heading}]({page}#{re.sub(r'[^a-z0-9 -]', '', heading.lower()).replace(' ', '-')})": text
        for heading, text in re.findall(r"(?ms)^#{2,3} ([^\n]*)(.*?)(?=^#|\Z)", (REFERENCE / page).read_text())
        if heading not in ("Status", "The lines of rules")
    }
    for pattern in (rf"^\| [^|]*`{word}[ `]", rf"^{word}\b(?!-).*\n(?s:.*)^```", rf"`{word}[ `]"):
        if links := [link for link, text in sections.items() if re.search(pattern, text, re.MULTILINE)]:
            return links
    return []


def _index(requests: list[Description]) -> str:
    rows = ["| topic | requests |", "|---|---|"]
    for topic, related in groupby(requests, lambda each: each.topic):
        links = ", ".join(f"[`{each.word}`](#{each.word})" for each in related)
        rows.append(f"| {topic} | {links} |")
    return "\n".join(rows)


def _notes(word: str) -> list[str]:
    syntax = GRAMMAR[word.encode()]
    notes = []
    if syntax.once:
        notes.append("Accepts the [`once`](protocol.md#sending-a-change-again) prefix.")
    if syntax.flags:
        notes.append("Accepts the `flags <flags>` prefix.")
    if syntax.kind in DECLARATIONS and (since := DECLARATIONS[syntax.kind].since) > PREVIOUS_VERSION:
        notes.append(f"Requires [cluster version](upgrading.md#the-cluster-version) {since}.")
    return notes


def _request(description: Description) -> Iterator[str]:
    word = description.word
    yield f"## {word}"
    yield f"`{GRAMMAR[word.encode()].usage}`"
    yield _filled(description.text)
    notes = [*_notes(word), f"For the reply and details, see {', '.join(sections_about(word))}."]
    yield "\n".join(_filled(note, "  ") for note in notes)


def requests_page() -> str:
    public = [each for each in descriptions() if each.audience == "public"]
    entries = [part for description in sorted(public) for part in _request(description)]
    parts = ["# All requests", _NOTICE, _filled(_REQUESTS), _index(public), _filled(_NOTATION), *entries]
    return "\n\n".join(parts) + "\n"


def _internal_row(description: Description) -> str:
    word = description.word
    meaning = " ".join([description.text, *_notes(word)])
    reply = " ".join(REPLIES[word].split())
    return f"| `{GRAMMAR[word.encode()].usage}` | {meaning} | {reply} |"


def internal_requests_page() -> str:
    internal = [each for each in descriptions() if each.audience != "public"]
    parts = ["# Internal requests", _NOTICE, _filled(_INTERNAL)]
    for (audience, topic), related in groupby(internal, lambda each: (each.audience, each.topic)):
        parts.append(f"## {topic}")
        if audience == "legacy":
            parts.append(_LEGACY)
        rows = ["| request | meaning | reply and details |", "|---|---|---|", *map(_internal_row, related)]
        parts.append("\n".join(rows))
        if topic in _TEXTS["notes"]:
            parts.append(_TEXTS["notes"][topic])
    return "\n\n".join(parts) + "\n"


PAGES: Final[dict[str, Callable[[], str]]] = {
    "requests.md": requests_page,
    "internal-requests.md": internal_requests_page,
}

if __name__ == "__main__":
    for page_name, make in PAGES.items():
        (Path(sys.argv[1] if sys.argv[1:] else REFERENCE) / page_name).write_text(make())
