"""What the audit logs of a cluster have to say about changes of rights."""

import json
from collections import Counter
from functools import lru_cache
from pathlib import Path

from tests.product.clusters import DeployedCluster, eventually
from tests.product.model import require

EVENTS = {
    ("users", "add"): "user set",
    ("users", "change"): "user set",
    ("users", "grant"): "user set",
    ("users", "set"): "user set",
    ("users", "token"): "user set",
    ("users", "key"): "key set",
    ("users", "remove"): "user removed",
    ("users", "revoke"): "secrets revoked",
    ("members", "remove"): "members set",
    ("members", "restrict"): "members restricted",
    ("quota",): "quota set",
    ("keep",): "rule set",
}
"""By the first words of a command of ``bin/fs``. Alone, ``quota`` and ``keep`` only list."""
_parse = lru_cache(maxsize=20_000)(json.loads)  # The logs are read again before and after each change of rights.


def event_of(words: tuple) -> str | None:
    """Return the event that a command causes if it changes anything."""
    if words[0] == "keep" and "--lock" in words:
        return "rule locked"
    changes = len(words) > 1 and not str(words[1]).startswith("-")
    return EVENTS.get(words[:2]) or (EVENTS.get(words[:1]) if changes else None)


def _lines(directory: Path) -> list[dict[str, str]]:
    texts = [path.read_text() for path in directory.glob("server-*/audit.log")]
    return [_parse(line) for text in texts for line in text.splitlines() if line.endswith("}")]


def changes(cluster: DeployedCluster, event: str | None = None) -> set[str]:
    """Return the entries that any machine has recorded, also one that has left."""
    lines = [line for directory in cluster.directory.glob("*[0-9]") for line in _lines(directory)]
    return {line["entry"] for line in lines if "entry" in line and event in (None, line["event"])}


def check_recorded(cluster: DeployedCluster, event: str, before: set[str]) -> None:
    eventually(lambda: changes(cluster, event) - before, f"no audit log has the event '{event}'")


def check_everywhere(cluster: DeployedCluster) -> None:
    """Check that each running server has every change once, or says that a snapshot has replaced its entry."""

    def look() -> bool:
        for machine in cluster.machines:
            if machine.serves:
                lines, cluster_id = _lines(machine.directory), machine.status().get("cluster_id")
                counts = Counter(line["entry"] for line in lines if "entry" in line)
                skipped = [[*map(int, line["entries"].split(" to "))] for line in lines if "entries" in line]
                for entry in everywhere:
                    its_id, index, _ = entry.split("/")
                    is_excused = its_id != cluster_id or any(first <= int(index) <= last for first, last in skipped)
                    is_right = counts[entry] == 1 or (is_excused and not counts[entry])
                    require(is_right, f"server {machine.directory.name} has {counts[entry]} lines for {entry}")
        return True

    everywhere = changes(cluster)
    eventually(look, f"the audit logs of {cluster.name} differ")
