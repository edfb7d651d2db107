"""The lines of a ``RULES`` reply.

They are those of :mod:`fileserver.model.formats.released.rule_lines`. If a rule protects, ``locked <JSON>`` precedes
its ``keep`` on the same line. Released clients can't parse that, so only ``rules-and-locks`` lists protection.
"""

from __future__ import annotations

from collections.abc import Iterator

import attrs

from fileserver.model.formats.released.rule_lines import parse_rule_lines, rule_lines
from fileserver.model.keeping.kept import NO_RULE_PROTECTION, RuleProtection
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.schema import encode_json_word, from_json, schema_of


def listed_lines(rule_set: RuleSet) -> Iterator[bytes]:
    """Yield the lines, with their line ends."""
    lines = rule_lines(rule_set)
    for rule, line in zip(rule_set.rules, lines, strict=False):  # The retention rules come first.
        if rule.protection == NO_RULE_PROTECTION:
            yield line
        else:
            yield b"locked %b %b" % (encode_json_word(schema_of(RuleProtection).to_map(rule.protection)), line)
    yield from lines


def parse_listed_lines(text: bytes) -> RuleSet:
    """Read what `listed_lines` yielded. Raises ValueError."""
    lines = text.split(b"\n")
    protections = {}
    for number, line in enumerate(lines):
        if line.startswith(b"locked "):
            _, encoded, lines[number] = line.split(b" ", 2)
            protections[number] = from_json(RuleProtection, encoded)
    rule_set = parse_rule_lines(b"\n".join(lines))
    rules = [
        rule._replace(protection=protections.get(number, NO_RULE_PROTECTION))
        for number, rule in enumerate(rule_set.rules)
    ]
    return attrs.evolve(rule_set, rules=rules)
