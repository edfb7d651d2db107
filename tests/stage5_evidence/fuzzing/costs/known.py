"""The costs that we accept, each with its cause and its bound. The search fails only on other findings."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from tests.stage5_evidence.fuzzing.costs.checks import Finding
from tests.stage5_evidence.fuzzing.costs.recipes import Recipe, single


class KnownCost(NamedTuple):
    """A kind of finding for certain requests. The patterns are regular expressions."""

    kind: str
    request: str
    """Matches the first words of the measured step."""
    reason: str
    state: str = ""
    """Occurs in the steps before it."""
    function: str = ""
    """Occurs in the finding's text, which names the function with the most lines."""

    def explains(self, finding: Finding) -> bool:
        """Return whether a finding is an example of this cost."""
        if finding.kind != self.kind or not isinstance(finding.recipe, Recipe):
            return False
        *earlier, measured = finding.recipe.steps
        is_request = re.match(rf"({self.request})($|[ ?])", single(measured))
        is_state = re.search(self.state, "; ".join(earlier))
        return bool(is_request and is_state and re.search(self.function, finding.text))


_MANY_RULES: Final = r"N\* (keep|lifecycle|lock-rule|object-lock) "
_EDITS: Final = r"N[*!] (patch|append|truncate) "
KNOWN_COSTS: Final = (
    KnownCost(
        "growth", "versions|log", "it scans up to two incomplete chunks of the history's index, of 4,096 changes"
    ),
    KnownCost("growth", "all-versions|http GET /deleted", "deleted files have no index; the search runs in slices"),
    KnownCost("growth", "net-versions", "it skips deletions, and the versions that a rule has too, in slices"),
    KnownCost(
        "growth",
        "past|instant|revert-all|rules|rules-and-locks|lock-rule|object-lock",
        "it visits each rule within the prefix; a cluster is limited to 10,000 rules",
        state=_MANY_RULES,
    ),
    KnownCost(
        "growth",
        "read|range|version|revert|revert-all|copy-version",
        "an old version needs a reverse delta for each later patch; every 4,096th version is stored whole",
        state=_EDITS,
    ),
    KnownCost(
        "growth",
        "copy|upload-copy|revert|truncate",
        "it visits the pieces of a fragmented file; the meter charges each piece",
        state=_EDITS,
    ),
    KnownCost(
        "growth",
        "http POST /revert(/[^?]+)?",
        "to find a deleted version's TTL, it lists the later versions, in pages of 1,000",
        function="parse_version",
    ),
    KnownCost(
        "growth",
        r"http GET /files/[^?]+\?at=\d+",
        "to explain an unknown past, it lists the rules; a cluster is limited to 10,000 rules",
        state="lifecycle ",
        function="Schema.to_map",
    ),
    KnownCost("growth", "upload-abort", "it frees each part; an upload is limited to 10,000 parts"),
    KnownCost(
        "growth",
        ".*",
        "a large change displaces many small ones from the history; they are dropped in slices",
        function="LineageTable|_empty_oldest_slot",
    ),
    KnownCost("growth", "http GET /sizes", "it adds up the folder's files, and stops at SIZED_FILES_MAX"),
    KnownCost("growth", "set-quota", "it counts the files and uploads with its prefix, in slices"),
    KnownCost("growth", "preview-keep", "it visits each kept version with its prefix, in slices"),
    KnownCost(
        "growth",
        "preview-undo|plan-undo|changes|http POST /undo|http GET /log",
        "it visits each change in its period, in slices",
    ),
    KnownCost("growth", "purge|http DELETE /versions", "it removes the kept versions, up to 500 in each request"),
    KnownCost(
        "stall",
        "http POST /revert",
        "the gateway compares all changed files in one turn; that is unbounded, but doesn't block the servers,"
        " and a test checks that 10,000 files don't stall",
    ),
    KnownCost(
        "stall",
        "http GET /rules|s3 GET /",
        "the gateway parses all lifecycle rules in one turn; a cluster is limited to 10,000 rules",
        state=_MANY_RULES,
    ),
    KnownCost(
        "resident", "install", "compaction of scattered patches waits until it is worth the writes", state="patch "
    ),
)


def reason_for(finding: Finding) -> str | None:
    """Return why a finding is accepted, or None if it is new."""
    return next((known.reason for known in KNOWN_COSTS if known.explains(finding)), None)
