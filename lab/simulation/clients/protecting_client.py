"""A client that locks rules and protects versions. All the other clients then work on protected files."""

from __future__ import annotations

from lab.simulation.clients.keeping_client import RULE_PREFIXES, KeepingClient
from lab.simulation.clients.scripted_client import Script

WEIGHTS = {
    "lock-rule": 2,
    "object-lock": 2,
    "keep": 1,
    "protect": 3,
    "retain": 4,
    "legal-hold": 2,
    "delete-governed": 3,
    "unlock-versions": 1,
}
PERIODS_US = (300_000, 4_000_000)


class ProtectingClient(KeepingClient):
    """Sends one request at a time."""

    def _script(self) -> Script[None]:
        rng = self._rng
        protections = self._model.kept.protections
        in_buckets = [name for name in self._model.past if protections.bucket(name)]
        name = rng.choice(in_buckets) if in_buckets else self._any_name()
        version = b"%b %d" % (name, self._any_version(name))
        bucket = b"file-%d/" % rng.randrange(2)
        mode = rng.randrange(3)
        switch = rng.randrange(2)
        until_us = self._environment.wall_clocks.true_us() + rng.choice(PERIODS_US) if mode else 0
        match rng.choices([*WEIGHTS], [*WEIGHTS.values()])[0]:
            case "lock-rule":
                requests = [b"lock-rule %d %b" % (rng.choice(PERIODS_US), rng.choice(RULE_PREFIXES))]
            case "object-lock":
                if rng.random() < 0.8:
                    yield from self._change([b"keep 1 %d 0 %b" % (rng.choice(PERIODS_US), bucket)])
                requests = [b"object-lock %b %d %d" % (bucket, mode, 2 if mode else 0)]
            case "keep":
                requests = [b"keep %d 300000 %d %ba" % (rng.randrange(3), switch, bucket)]
            case "protect":
                source = self._any_name()
                target = bucket + b"protected"
                copy = b"copy-version %b %d %b" % (source, self._any_version(source), target)
                requests = [copy, b"protect %b %d %d %d" % (target, mode, until_us, switch)]
                rng.shuffle(requests)
            case "retain":
                requests = [b"retain %b %d %d %d" % (version, mode, until_us, switch)]
            case "legal-hold":
                requests = [b"legal-hold %b %d" % (version, switch)]
            case "delete-governed":
                requests = [b"delete-governed " + version]
            case _:
                requests = [b"unlock-versions " + rng.choice((*RULE_PREFIXES, name))]
        yield from self._change(requests)
