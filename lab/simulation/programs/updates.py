"""A program that updates, increments, touches and reverts a few short-lived files with the product's client."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from fileserver.client.errors import ClientError, OutcomeUnknownError, ProtocolError
from fileserver.client.explicit_prefixes import starred
from fileserver.client.operations import Operations
from fileserver.client.undo.reverting import revert_all
from lab.simulation.checks.deadlines import DeadlineChecker, Intent, Verb
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.programs.program import Program

WEIGHTS: Final = dict.fromkeys(Verb, 1) | {Verb.UPDATE: 3, Verb.INCREMENT: 2, Verb.TOUCH: 3, Verb.REVERT_FOLDER: 2}
NUMBERS: Final = (1, 1, 1, 7, -30, 2**63 - 1)
SECONDS: Final = (0, 1, 1, 1, 3)


class UpdatingProgram(Program):
    """Performs one operation at a time, sometimes in several tasks at once."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        self._client_name = b"updater-%d" % number
        super().__init__(environment, servers, f"updater-{number}", self._client_name)
        self._client = Operations(self._session)
        environment.consistency.updaters.add(self._client_name)

    async def _round(self) -> None:
        consistency = self._environment.consistency
        model = consistency.model
        intent = self._any_intent()
        checker = DeadlineChecker(model, consistency.applied_index, self._client_name, intent)
        results: list[int] = []
        errors: list[ClientError] = []

        async def call() -> None:
            try:
                results.append(await self._perform(intent))
            except ProtocolError:
                raise
            except ClientError as error:
                errors.append(error)

        count = self._rng.choice((1, 1, 3)) if intent.verb in (Verb.UPDATE, Verb.INCREMENT) else 1
        tasks = [self._driver.spawn(call, intent.verb.value) for _ in range(count)]
        for task in tasks:
            await task.join()
        outcomes = [*results, *(type(error).__name__ for error in errors)]
        self._tell(intent.verb.value, f"{intent.name.decode()}: {outcomes}")
        unknown = sum(isinstance(error, OutcomeUnknownError) for error in errors)
        is_same_cluster = model is consistency.model
        if is_same_cluster:
            checker.check(results, unknown)
        if unknown or not is_same_cluster:
            await self._replace_client()

    async def _replace_client(self) -> None:
        """Continue under a new name, so that a change that arrives late isn't blamed on the next operation."""
        await self._client.close()
        updaters = self._environment.consistency.updaters
        self._client_name = f"{self.name}.{len(updaters)}".encode()
        updaters.add(self._client_name)
        self._session = self._new_session(self._client_name)
        self._client = Operations(self._session)

    def _any_intent(self) -> Intent:
        rng = self._rng
        load = self._environment.load
        model = self._environment.consistency.model
        (verb,) = rng.choices([*WEIGHTS], [*WEIGHTS.values()])
        name = rng.choice(load.names.counters)
        if load.lockers and rng.random() < load.shared:
            name = load.names.lock
        versions = [state.version for state in model.past.get(name, ())] or [0]
        match verb:
            case Verb.REVERT_FOLDER:
                name = load.names.reverted
                version = max(model.version - rng.randrange(20), 1)
            case Verb.REVERT:
                version = rng.choice(versions[-5:]) or 1
            case _:
                version = rng.choice(versions[-2:])
        return Intent(verb=verb, name=name, number=rng.choice(NUMBERS), seconds=rng.choice(SECONDS), version=version)

    async def _perform(self, intent: Intent) -> int:
        client = self._client
        name = intent.name
        match intent.verb:
            case Verb.UPDATE:
                return await client.update(name, intent.updated, expires_in_seconds=intent.seconds)
            case Verb.UPDATE_EXISTING:
                return await client.update(name, intent.updated, create=False)
            case Verb.INCREMENT:
                return await client.increment(name, intent.number, expires_in_seconds=intent.seconds)
            case Verb.WRITE:
                return await client.write(name, b" %d\n" % intent.number, keep_expiry=True)
            case Verb.CAS:
                return await client.cas(name, intent.version, b"%d" % intent.number, keep_expiry=True)
            case Verb.TOUCH:
                return await client.touch(name, intent.seconds)
            case Verb.TOUCH_VERSION:
                return await client.touch(name, intent.seconds, version=intent.version)
            case Verb.REVERT:
                return await client.revert(name, intent.version)
            case Verb.REVERT_FOLDER:
                return await self._revert_folder(intent)

    async def _revert_folder(self, intent: Intent) -> int:
        load = self._environment.load
        kept = self._environment.consistency.model.kept
        if load.keepers and kept.unknown(intent.name, is_prefix=True) is None:
            await self._client.keep(starred(intent.name), versions=20, allow_loss=True)
        # With an exclusion, the client changes the files itself. The model can't predict which large files the
        # servers would take for equal.
        compares = load.has_large_state or self._rng.random() < 0.5
        exclusions = ["*.tmp"] if compares else []
        result = await revert_all(self._session, intent.name, intent.version, exclusions, skips_unknown=False)
        return result.files
