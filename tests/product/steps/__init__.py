"""The steps, with one module for each subject. A step does one thing that a user might do, and checks the outcome.

A step's arguments are drawn in advance from the choices in its decorator. So an example is plain data, and still runs
when other steps are taken out. A step that doesn't fit the state calls `assume`. No step aims at a particular bug.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from tests.product.model import FOLDERS, NAMES


class Step(NamedTuple):
    function: Callable[..., None]
    choices: Mapping[str, Sequence[object]]
    runs: Sequence[str]
    """The commands of ``bin/fs`` that the step covers."""
    weight: float
    opens: bool
    """Whether the step sets the scene for its subject, and so often comes first."""
    is_costly: bool
    """Whether the step takes seconds. Most random examples leave such steps out."""

    @property
    def subject(self) -> str:
        return self.function.__module__.rpartition(".")[2]

    @property
    def paths(self) -> list[str]:
        """The arguments that always name a file or a folder."""
        return [key for key, values in self.choices.items() if {*values} <= {*NAMES, *FOLDERS}]


STEPS: dict[str, Step] = {}
COMMANDS_WITHOUT_STEP = {
    "certificates": "it only makes local files, and clusters of init make their own certificates",
    "completion": "it prints a fixed script",
    "complete": "only shells call it, and tests/stage1_fileserver/cli runs real ones",
    "refresh": "only systemd starts it, and tests/project/deploy runs a real one",
    "follow": "only systemd starts it, as it does the jobs of --service, and tests/project/deploy runs a real one",
    "members add": "machines join a cluster of init with a token, and members replace shares its code",
}


class Call(NamedTuple):
    """A step with its arguments. A missing argument has its first choice."""

    step: str
    arguments: dict[str, object]

    def run(self, world: object) -> None:
        step = STEPS[self.step]
        step.function(world, **{name: values[0] for name, values in step.choices.items()} | self.arguments)

    def __repr__(self) -> str:
        return f"call({', '.join([repr(self.step), *(f'{name}={it!r}' for name, it in self.arguments.items())])})"


def call(step: str, **arguments: object) -> Call:
    return Call(step, arguments)


def run_inside(world: object, step: str, **arguments: object) -> None:
    """Run a step as a part of another one, with those of the arguments that it takes."""
    Call(step, {name: value for name, value in arguments.items() if name in STEPS[step].choices}).run(world)


def step(*runs: str, weight: float = 1, opens: bool = False, is_costly: bool = False, **choices: Sequence[object]):
    """Register a function as a step that runs these commands of ``bin/fs``."""

    def register(function: Callable[..., None]) -> Callable[..., None]:
        assert function.__name__ not in STEPS
        STEPS[function.__name__] = Step(function, choices, runs, weight, opens, is_costly)
        return function

    return register
