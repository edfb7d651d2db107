"""The interface for showing a run. Watching a run doesn't change it."""

from __future__ import annotations

from lab.simulation.checks.requests import Request
from lab.torture.network.shapes import Links
from statemachine.roles.role import Role


class Watcher:
    """Does nothing; subclasses override methods. Times are true microseconds."""

    def told(self, now_us: int, kind: str, who: str, what: str) -> None:
        """Something happened that people may want to read."""

    # Servers

    def started(self, now_us: int, server_id: int) -> None:
        """A server has started."""

    def ended(self, now_us: int, server_id: int, why: str) -> None:
        """A server has ended, or was stopped."""

    def follows(self, now_us: int, server_id: int, role: Role, term: int, leader_id: int | None) -> None:
        """A server has another term, or another leader, perhaps itself."""

    def paused(self, now_us: int, server_id: int, until_us: int) -> None:
        """A server is paused until then, or resumes if that is now."""

    # The network

    def cut(self, now_us: int, links: Links) -> None:
        """Exactly these links are cut."""

    def arrived(self, left_us: int, now_us: int, sender: int, receiver: int, message: bytes) -> None:
        """A message has arrived."""

    def lost(self, left_us: int, now_us: int, sender: int, receiver: int, message: bytes) -> None:
        """A message is lost."""

    # Clients

    def asked(self, now_us: int, server_id: int, request: Request) -> None:
        """A client has sent a request."""

    def answered(self, now_us: int, request: Request, line: bytes) -> None:
        """A client has a reply that begins with this line."""

    def unanswered(self, now_us: int, request: Request) -> None:
        """A client has stopped waiting for a reply."""
