"""Builds and edits the configuration of a cluster."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.support.clusters import ProcessCluster


def configure(cluster: ProcessCluster, **settings: Any) -> None:
    cluster.config_file.write_text(json.dumps(json.loads(cluster.config_file.read_text()) | settings))


def settings(certificates: Path, **others: Any) -> dict[str, Any]:
    """Return a ``tls`` object for the configuration."""
    paths = {"cert": "server-{id}.pem", "key": "server-{id}.key", "ca": "ca.pem"}
    return {**{key: f"{certificates}/{name}" for key, name in paths.items()}, **others}
