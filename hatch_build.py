"""Build the wheel with ``statemachine`` inside ``raftnode``, as ``raftnode.statemachine``.

The package python-statemachine also installs a top-level ``statemachine``. With this change neither package touches the
other's files, and one process can import both. The imports are adapted in the wheel's copy of the source.

The units of ``deploy/systemd`` go into the wheel too, for ``--service``.

An editable installation (``pip install -e``) uses the source as it is. There ``fileserver/cli/__init__.py`` makes sure
that the programs find this project's ``statemachine``.

The dependency group ``dev``, which uv installs by default, also becomes the extra ``dev``. A group that named the extra
instead would make ``pip install --group dev`` fetch whichever package is called ``quintet`` in the index.

A package index shows the README without the files that it links to. If ``QUINTET_REPOSITORY_URL`` is set, the links and
images therefore point to the release's tag in that repository.
"""

from __future__ import annotations

import os
import re
import tomllib
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

IMPORT = re.compile(r"^(\s*(?:from|import) )statemachine\b", re.MULTILINE)
RELATIVE_LINK = re.compile(r"(?P<image>!\[[^]]*)?]\((?!\w+:|#)")
"""Matches up to the start of the path."""


def _with_absolute_links(markdown: str, repository: str, tag: str) -> str:
    def add_base(link: re.Match[str]) -> str:
        view = "raw" if link["image"] else "blob"
        return f"{link[0]}{repository}/{view}/{tag}/"

    return RELATIVE_LINK.sub(add_base, markdown)


class DynamicMetadata(MetadataHookInterface):
    """Offers each dependency group as an extra, and adapts the README for a package index."""

    def update(self, metadata: dict[str, Any]) -> None:
        """Fill in the dynamic fields ``optional-dependencies``, ``readme`` and ``urls``."""
        settings = tomllib.loads(Path(self.root, "pyproject.toml").read_text("utf-8"))
        metadata["optional-dependencies"] = settings["dependency-groups"]

        readme = Path(self.root, "README.md").read_text("utf-8")
        urls = {}
        if repository := os.environ.get("QUINTET_REPOSITORY_URL", "").rstrip("/").removesuffix(".git"):
            tag = f"v{metadata['version']}"
            readme = _with_absolute_links(readme, repository, tag)
            urls = {
                "Source": repository,
                "Documentation": f"{repository}/blob/{tag}/docs/README.md",
                "Changelog": f"{repository}/blob/{tag}/CHANGELOG.md",
            }
        metadata["readme"] = {"content-type": "text/markdown", "text": readme}
        metadata["urls"] = urls


class PrivateStatemachine(BuildHookInterface):
    """Replaces the modules by adapted copies, and adds the units."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Tell hatchling which files to replace, and by what."""
        if version == "editable":
            return
        build_data["force_include"][str(Path(self.root, "deploy/systemd"))] = "fileserver/systemd/units"
        self.adapted = TemporaryDirectory()
        for package, place in (("fileserver", "."), ("raftnode", "."), ("statemachine", "raftnode")):
            for path in sorted(Path(self.root, package).rglob("*.py")):  # The order ends up in the wheel.
                name = path.relative_to(self.root)
                copy = Path(self.adapted.name, name)
                copy.parent.mkdir(parents=True, exist_ok=True)
                copy.write_text(IMPORT.sub(r"\1raftnode.statemachine", path.read_text("utf-8")), "utf-8")
                build_data["force_include"][str(copy)] = str(place / name)

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Delete the adapted copies."""
        if version != "editable":
            self.adapted.cleanup()
