"""A program that takes back the recent changes of all other clients with the product's undo."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from fileserver.client.errors import ChangedAgainError, ClientError, OutcomeUnknownError, ProtocolError
from fileserver.client.operations import Operations
from fileserver.model.names import path_of
from fileserver.protocol.fields import NOBODY
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.undoing import Ending, Selection, UndoChecker
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.programs.program import Program

AGES: Final = (1, 2, 4, 8, 30)
"""How many changes of the shared files ago a period may begin."""


class UndoingProgram(Program):
    """Runs one undo at a time, of a file or a folder that has changed lately."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        self._client_name = b"undoer-%d" % number
        super().__init__(environment, servers, f"undoer-{number}", self._client_name)
        self._servers: Final = servers
        environment.consistency.updaters.add(self._client_name)
        self._unsettled: Final[list[UndoChecker]] = []
        """The undos whose outcome is unknown. Their last transaction may still arrive."""

    async def _round(self) -> None:
        consistency = self._environment.consistency
        model = consistency.model
        selection = self._any_selection(model)
        if selection is None:
            return
        checker = UndoChecker(model, consistency.known_index, self._client_name, selection)
        ending = await self._undo(model, selection)
        self._tell("undo", f"{selection}: {ending}")
        for each in self._unsettled:
            each.check(None)
        if model is not consistency.model:
            self._unsettled.clear()
            await self._replace_client()
        elif ending is None:
            checker.check(None)
            self._unsettled.append(checker)
            await self._replace_client()
        else:
            is_first_boot_of_only_server = [each.boots for each in self._servers.values()] == [1]
            checker.check(ending, knows_ttls=is_first_boot_of_only_server)

    async def _undo(self, model: FilesModel, selection: Selection) -> Ending | None:
        try:
            count = await Operations(self._session).undo(
                selection.path,
                selection.since,
                until=selection.until,
                by=None if selection.by is None else selection.by or NOBODY,
                only_deletes=selection.only_deletes,
                skip_changed=selection.skips_changed,
            )
        except ChangedAgainError as error:
            refused = [name for name in model.past if path_of(name).decode("utf-8", "replace") in error.paths]
            return Ending(error.undone, refused)
        except OutcomeUnknownError:
            return None
        except ProtocolError:
            raise
        except ClientError:
            return Ending(0)
        return Ending(count, is_finished=True, unknown=self._environment.unknown_to_undo)

    async def _replace_client(self) -> None:
        """Continue under a new name, so that a change that arrives late isn't blamed on the next undo."""
        await self._session.close()
        known = self._environment.consistency.updaters
        self._client_name = f"{self.name}.{len(known)}".encode()
        known.add(self._client_name)
        self._session = self._new_session(self._client_name)

    def _any_selection(self, model: FilesModel) -> Selection | None:
        """Draw an undo; None if nothing has changed yet. The mounted folder is left out, so that it stays a tree."""
        rng = self._rng
        mounted = self._environment.load.names.mounted.rstrip(b"/")
        recent = [
            (version, change)
            for transaction in model.transactions[-100:]
            for version in transaction
            if (change := model.changes[version]).name.startswith(b"file-") and not change.name.startswith(mounted)
        ][-rng.choice(AGES) :]
        if not recent:
            return None
        since, _ = recent[0]
        until, _ = rng.choice(recent)
        _, change = rng.choice(recent)
        top, slash, _ = change.name.partition(b"/")
        return Selection(
            path=top + slash if rng.random() < 0.8 else change.name,
            since=since,
            until=rng.choice((None, until)),
            by=rng.choice((None, None, change.client)),
            only_deletes=rng.random() < 0.2,
            skips_changed=rng.random() < 0.5,
        )
