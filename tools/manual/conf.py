"""Sphinx's settings for the manual's site.

The source is the whole checkout, so that the pages stay plain Markdown with the same links as on a forge.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from sphinx.application import Sphinx

ROOT = Path(__file__).parents[2]
REDIRECTS = {
    "index": "README",
    "docs/activity": "docs/operations",
    "docs/configuration": "docs/reference/configuration",
    "docs/examples/wordcount": "docs/examples/wordcount/README",
    "docs/performance": "docs/reference/performance",
    "docs/protocol": "docs/reference/protocol",
    "docs/reference/earlier-releases": "CHANGELOG",
    "docs/reference/fs": "docs/fs",
    "docs/reference/internal-requests": "fileserver/protocol/README",
    "docs/reference/joining": "docs/reference/setup",
    "docs/reference/lifetimes": "docs/reference/client",
    "docs/reference/requests": "docs/reference/protocol",
    "docs/reference/secrets": "docs/security",
    "docs/reference/security": "docs/security",
    "docs/reference/standalone": "docs/reference/minio",
    "docs/reference/upgrading": "docs/upgrading",
}
"""The site's entrance, and the former addresses of pages that have moved."""
COMMANDS = "docs/reference/commands"
"""The list of commands, which only the site has. Other pages can't link to it, and refer to --help instead."""

project = html_title = "Quintet"
extensions = ["myst_parser"]
source_suffix = {".md": "markdown", ".md.in": "markdown"}
root_doc = "README"
include_patterns = ["*.md", "docs/**", "fileserver/**/README.md"]
exclude_patterns = [".*", "build", "data", "tests", "**/__pycache__"]
myst_heading_anchors = 6
myst_disable_syntax = ["myst_role", "myst_target", "myst_line_comment", "myst_block_break"]
smartquotes = False  # Smart quotes would turn --option into a dash.
highlight_language = "text"
suppress_warnings = ["misc.highlighting_failure"]  # Examples may be fragments.
html_theme = "furo"
html_copy_source = html_show_copyright = html_use_index = False
html_search_scorer = str(ROOT / "tools/manual/scorer.js")
templates_path = ["."]


def linked_pages(text: str) -> list[str]:
    """Return the pages under docs/ that a part of the index links to, in order."""
    names = re.findall(r"\]\(([\w/-]+\.md)", text)
    return [f"docs/{name}" for name in dict.fromkeys(names)]


def navigation() -> dict[str, list[str]]:
    """Return the pages under each heading of the sidebar, which follows the index. A new page needs no entry here."""
    index = (ROOT / "docs/README.md").read_text("utf-8")
    reference = [page for page in linked_pages(index) if page.startswith("docs/reference/")]
    designs = sorted(str(page.relative_to(ROOT)) for page in ROOT.glob("fileserver/**/README.md"))

    groups = {}
    for section in index.split("\n## ")[1:]:
        heading, _, text = section.partition("\n")
        groups[heading] = [page for page in linked_pages(text) if page not in reference]
    groups["Reference"] = [COMMANDS, *reference]
    groups["For contributors"] = ["CONTRIBUTING.md", "ARCHITECTURE.md", *groups["For contributors"], *designs]
    groups["About"] = ["docs/README.md", "CHANGELOG.md", "Security policy <SECURITY.md>"]
    return groups


def unlink_directories(_app: Sphinx, page: str, source: list[str]) -> None:
    """Turn links to directories into text, since a site has no listings. Other files become downloads."""
    folder = (ROOT / page).parent
    source[0] = re.sub(
        r"\[([^\]]+)\]\(([\w./-]+)\)", lambda link: link[1] if (folder / link[2]).is_dir() else link[0], source[0]
    )


def add_navigation(_app: Sphinx, page: str, source: list[str]) -> None:
    """Append the sidebar's tables of contents to the first page."""
    if page == root_doc:
        for caption, pages in navigation().items():
            source[0] += "\n".join(["", "```{toctree}", ":hidden:", f":caption: {caption}", *pages, "```", ""])


def add_commands(app: Sphinx, page: str, source: list[str]) -> None:
    """Append the output of list_commands.py to the introduction of the list of commands."""
    if page == COMMANDS:
        source[0] += "\n" + Path(app.config.command_list).read_text("utf-8")


def redirects(app: Sphinx) -> Iterator[tuple[str, dict[str, str], str]]:
    """Yield the name, the variables and the template of each page that only leads to another."""
    for page, target in REDIRECTS.items():
        if target not in app.env.found_docs:
            raise ValueError(f"{page} redirects to {target}, which doesn't exist")
        yield page, {"target": target}, "redirect.html"


def setup(app: Sphinx) -> None:
    """Register the hooks; Sphinx calls this."""
    app.add_config_value("command_list", "", "env")
    app.connect("source-read", add_commands)
    app.connect("source-read", unlink_directories)
    app.connect("source-read", add_navigation)
    app.connect("html-collect-pages", redirects)
