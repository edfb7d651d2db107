"""Works out which voters and learners a cluster needs after servers are added, removed or replaced."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Final

from fileserver.config import Address, ConfigError, ServerConfig, parse_servers, server_at
from fileserver.model.health.status import MemberStatus


class MemberChange:
    """The members to ask for, starting from the present ones. Methods raise ValueError for a wrong id or address."""

    def __init__(self, present: Mapping[int, MemberStatus]) -> None:
        self._present: Final = present
        self._last_id = max(present)
        self.voters: Final = {it.id: _config_of(it) for it in present.values() if it.wanted}
        self.learners: Final = {it.id: _config_of(it) for it in present.values() if not (it.wanted or it.voter)}

    def add(self, server_id: int, address: Address, *, votes: bool) -> None:
        """Add a server, which speaks memcached's protocol if the others do."""
        if server_id in self._present:
            raise ValueError(f"server {server_id} is a member already, at {self._present[server_id].client}")
        try:
            server = server_at(server_id, address, has_memcached=any(it.memcached for it in self._present.values()))
        except ConfigError as error:
            raise ValueError(error.why) from error
        if votes:
            self.voters[server_id] = server
        else:
            self.learners[server_id] = server

    def remove(self, ids: Collection[int]) -> None:
        """Remove servers. Removing all that are joining cancels a replacement, so the leaving servers stay."""
        for server_id in ids:
            self._drop(server_id)
        joining = {it.id for it in self._present.values() if it.wanted and not it.voter}
        if joining and joining <= set(ids):
            self.voters.update(
                {it.id: _config_of(it) for it in self._present.values() if it.voter and it.id not in ids}
            )

    def replace(self, server_id: int, address: Address) -> None:
        """Replace a server by one with a new id, which votes if the old one does."""
        votes = server_id in self.voters
        self._drop(server_id)
        self._last_id += 1
        self.add(self._last_id, address, votes=votes)

    def document(self) -> str:
        """Return the argument for `Client.change_members`."""
        groups = {"voters": self.voters, "learners": self.learners}
        return json.dumps({name: [each.to_document() for each in group.values()] for name, group in groups.items()})

    def still_applies_to(self, present: Mapping[int, MemberStatus]) -> bool:
        """Return whether the cluster has since only continued an earlier change, as by promoting a new server."""
        earlier = MemberChange(self._present)
        later = MemberChange(present)
        has_same_goal = (earlier.voters, earlier.learners) == (later.voters, later.learners)
        departed = self._present.keys() - present.keys()
        # A replacement that has been completed can't be cancelled any more.
        return has_same_goal and departed.isdisjoint(self.voters)

    def _drop(self, server_id: int) -> None:
        if server_id not in self._present:
            raise ValueError(f"server {server_id} isn't a member; these are: {', '.join(map(str, self._present))}")
        self.voters.pop(server_id, None)
        self.learners.pop(server_id, None)


def _config_of(member: MemberStatus) -> ServerConfig:
    keys = ("id", "client", "http", "peer", "memcached")
    return parse_servers("servers", [{key: value for key in keys if (value := member.json.get(key))}])[0]
