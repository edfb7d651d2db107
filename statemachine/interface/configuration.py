"""The members of a cluster, and majorities. Nothing else in the package counts servers.

Changing the voters takes three entries in the log, each a :class:`Configuration` (thesis 4.3 and 4.2.1):

1. Servers that are to get a vote join as learners, and ``wanted`` says who is to vote.
2. When they have caught up, the cluster needs majorities of both the old and the new voters for everything.
3. When that is committed, the new voters decide alone.

So each step follows from the one before, and any leader can take it. :mod:`statemachine.roles.leader.membership` does.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from itertools import repeat
from typing import Final

import attrs

from statemachine.interface.messages import ServerId

CONFIGURATION_KIND: Final = b"\x06"
"""The first byte of an entry that holds a configuration. No other entry begins with it."""


def _set_of(servers: Iterable[ServerId]) -> frozenset[ServerId]:
    return frozenset(servers)


@attrs.frozen(slots=True)
class Configuration:
    """The servers of a cluster (thesis 4.1)."""

    voters: frozenset[ServerId] = attrs.field(converter=_set_of)
    """Servers whose votes and acknowledgements count."""
    learners: frozenset[ServerId] = attrs.field(default=frozenset(), converter=_set_of)
    """Servers that receive the log without a vote (thesis 4.2.1), and voters that will lose theirs."""
    outgoing: frozenset[ServerId] = attrs.field(default=frozenset(), converter=_set_of, kw_only=True)
    """During joint consensus, the old voters: a majority of them is needed as well (thesis 4.3). Otherwise empty."""
    wanted: frozenset[ServerId] = attrs.field(converter=_set_of, kw_only=True)
    """The voters once no change is in progress."""
    addresses: Mapping[ServerId, str] = attrs.field(factory=dict, hash=False, kw_only=True)
    """How to reach each server. Raft only carries them along."""
    electors: frozenset[ServerId] = attrs.field(init=False, eq=False, repr=False)
    """All servers with a vote, the old ones included."""
    is_settled: bool = attrs.field(init=False, eq=False, repr=False)
    """Whether no change is in progress."""

    @wanted.default
    def _unchanged(self) -> frozenset[ServerId]:
        return self.voters

    @electors.default
    def _all_with_a_vote(self) -> frozenset[ServerId]:
        return self.voters | self.outgoing

    @is_settled.default
    def _has_no_change(self) -> bool:
        return not self.outgoing and self.wanted == self.voters

    def __attrs_post_init__(self) -> None:
        """Check the members.

        Raises:
            ValueError: There are no voters, a server is both voter and learner, or one that is to vote is neither.
        """
        if not self.voters or not self.wanted:
            raise ValueError("a configuration needs at least one voter")
        if both := self.voters & self.learners & self.wanted:
            raise ValueError(f"servers {sorted(both)} are both voters and learners")
        if unknown := self.wanted - self.voters - self.learners:
            raise ValueError(f"servers {sorted(unknown)} can't become voters before they are learners")

    @property
    def members(self) -> frozenset[ServerId]:
        """All servers that receive the log."""
        return self.electors | self.learners

    def is_quorum(self, servers: Collection[ServerId]) -> bool:
        """Return whether these servers include a majority of the voters; of both old and new ones, if there are."""
        return _is_majority(self.voters, servers) and (not self.outgoing or _is_majority(self.outgoing, servers))

    def quorum_value(self, values: Mapping[ServerId, int]) -> int:
        """Return the highest value that a quorum has reached. Missing voters count as 0."""
        value = _majority_value(self.voters, values)
        return min(value, _majority_value(self.outgoing, values)) if self.outgoing else value

    # The steps of a change

    def towards(self, target: Configuration) -> Configuration:
        """Begin a change: new members become learners. Voters and quorums stay."""
        learners = target.learners | (target.voters - self.voters)
        addresses = {**self.addresses, **target.addresses}
        return _pruned(Configuration(self.voters, learners, wanted=target.voters, addresses=addresses))

    def joint(self) -> Configuration:
        """Begin joint consensus of the present voters and those wanted."""
        return Configuration(self.wanted, self.learners - self.wanted, outgoing=self.voters, addresses=self.addresses)

    def final(self) -> Configuration:
        """End joint consensus."""
        return _pruned(Configuration(self.voters, self.learners, addresses=self.addresses))

    # As entries of the log

    def encode(self) -> bytes:
        """Return the entry that holds this configuration."""
        document = {
            "voters": sorted(self.voters),
            "learners": sorted(self.learners),
            "outgoing": sorted(self.outgoing),
            "wanted": sorted(self.wanted),
            "addresses": {str(server): self.addresses[server] for server in sorted(self.addresses)},
        }
        return CONFIGURATION_KIND + json.dumps(document, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, entry: bytes) -> Configuration:
        """Return the configuration that an entry holds.

        Raises:
            ValueError: It can't be read.
        """
        try:
            document = json.loads(entry.removeprefix(CONFIGURATION_KIND))
            return cls(
                document["voters"],
                document["learners"],
                outgoing=document["outgoing"],
                wanted=document["wanted"],
                addresses={int(server): str(address) for server, address in document["addresses"].items()},
            )
        except (KeyError, TypeError, AttributeError, RecursionError) as error:
            raise ValueError(f"a configuration that can't be read: {error!r}") from error


def _pruned(configuration: Configuration) -> Configuration:
    """Drop the addresses of servers that aren't members any more."""
    members = configuration.members
    known = {server: address for server, address in configuration.addresses.items() if server in members}
    return attrs.evolve(configuration, addresses=known)


def _is_majority(voters: frozenset[ServerId], servers: Collection[ServerId]) -> bool:
    return 2 * len(voters.intersection(servers)) > len(voters)


def _majority_value(voters: frozenset[ServerId], values: Mapping[ServerId, int]) -> int:
    ascending = sorted(map(values.get, voters, repeat(0)))
    return ascending[(len(voters) - 1) // 2]
