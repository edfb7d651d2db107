"""Writes measurements into pages of documentation: each has a part of its own between two Markdown comments."""

from __future__ import annotations

from pathlib import Path


def write_part(page: Path, name: str, text: str) -> None:
    """Replace a part of a page. If the page doesn't have it, add it at the end."""
    begin = f"<!-- {name}: begin -->"
    end = f"<!-- {name}: end -->"
    content = page.read_text(encoding="utf-8") if page.exists() else ""
    block = f"{begin}\n{text}\n{end}"
    before, found, rest = content.partition(begin)
    if found and end in rest:
        content = before + block + rest.partition(end)[2]
    else:
        content = f"{content.rstrip()}\n\n{block}\n".lstrip()
    page.parent.mkdir(parents=True, exist_ok=True)
    page.write_text(content, encoding="utf-8")
