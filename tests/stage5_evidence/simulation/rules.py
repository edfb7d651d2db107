"""Finds the rules of the simulator's checks that no run reaches. Such a rule checks nothing, and may be wrong.

A *branch* is either outcome of an ``if``, or a ``case``. Those that report a violation are left out. Tracing would make
runs three times as slow, so each branch gets a call that notes it. That has to happen before the checks are imported,
so run this as a program. It prints the branches that are left::

    .venv/bin/python -m tests.stage5_evidence.simulation.rules
"""

import ast
import re
import sys
from importlib.machinery import FileFinder, SourceFileLoader
from pathlib import Path
from types import CodeType

from tests.stage5_evidence.simulation.rule_conditions import CALM, CONDITIONS, EXCUSED, Conditions

CHECKS = Path(__file__).parents[3] / "lab/simulation/checks"
IS_REPORT = re.compile(r"raise \w*Violation\(|self\._demand\(False|forgotten = ").match
SEEDS_MAX = 40
branches: list[str] = []
"""The module and the condition of each."""
reached: set[int] = set()


class _Marker(ast.NodeTransformer):
    def __init__(self, module: str) -> None:
        self._module = module

    def visit_If(self, node: ast.If) -> ast.If:
        condition = ast.unparse(node.test)
        self._mark(node.body, f"if {condition}")
        self._mark(node.orelse, f"unless {condition}")
        return self.generic_visit(node)

    def visit_match_case(self, node: ast.match_case) -> ast.match_case:
        self._mark(node.body, f"case {ast.unparse(node.pattern)}")
        return self.generic_visit(node)

    def _mark(self, body: list[ast.stmt], condition: str) -> None:
        branch = f"{self._module}: {condition}"
        if not (body and IS_REPORT(ast.unparse(body[-1]))) and not branch.startswith(EXCUSED):
            body[:0] = ast.parse(f"_reach({len(branches)})").body
            branches.append(branch)


class _Loader(SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType:
        path = Path(self.path)
        vars(sys.modules[fullname])["_reach"] = reached.add
        return compile(_Marker(path.stem).visit(ast.parse(path.read_text())), path, "exec")


def mark_branches() -> None:
    """Let the checks note their branches once they are imported."""
    sys.path_importer_cache[str(CHECKS)] = FileFinder(str(CHECKS), (_Loader, [".py"]))


def unreached() -> list[str]:
    """Return the branches that no run has taken."""
    return [branch for number, branch in enumerate(branches) if number not in reached]


def wanted_conditions() -> list[Conditions]:
    """Return the conditions that may reach a branch which is left."""
    wanted = set()
    for branch in unreached():
        aimed = [each for each in CONDITIONS if any(aim in branch for aim in each.aims)]
        wanted.update(aimed[-1:] or (each for each in CONDITIONS if not each.aims))
    return sorted(wanted, key=CONDITIONS.index)


def main() -> None:
    """Try one seed after the other, so that a change of the product's timing costs only time."""
    mark_branches()
    from lab.simulation.runs import settings  # noqa: PLC0415 - it imports the checks
    from lab.simulation.runs.run import Trial, run  # noqa: PLC0415

    for seed in range(1, SEEDS_MAX + 1):
        for seconds, text, _ in wanted_conditions():
            values = settings.parse(CALM) | settings.parse(text)
            trial = Trial(seed=seed, duration_us=seconds * 1_000_000, values=values)
            if failure := run(trial).failure:
                sys.exit(f"{failure}\nbin/simulate {trial}")
    print(*unreached(), f"{len(reached)} of {len(branches)} branches are reached", sep="\n")  # noqa: T201
    sys.exit(bool(unreached()))


if __name__ == "__main__":
    main()
