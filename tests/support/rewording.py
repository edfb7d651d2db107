"""A copy of the checkout in which every reason has another sentence."""

from __future__ import annotations

import ast
import shutil
from pathlib import Path

from fileserver.model.errors import Reason
from tests.support.checkouts import LOCKS, ROOT, add_environment


def reworded_checkout(root: Path) -> Path:
    """Copy the code and the tests, and replace each sentence with a number and its details."""
    for folder in ("bin", "deploy", "docs", "fileserver", "lab", "raftnode", "statemachine", "tests"):
        shutil.copytree(ROOT / folder, root / folder, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", *LOCKS.values()):
        shutil.copy(ROOT / name, root)
    add_environment(root)
    source = root / "fileserver/model/errors.py"
    module = ast.parse(source.read_text())
    (reasons,) = (each for each in module.body if isinstance(each, ast.ClassDef) and each.name == "Reason")
    members = [each for each in reasons.body if isinstance(each, ast.Assign)]
    for number, (member, reason) in enumerate(zip(members, Reason, strict=True)):
        if reason is not Reason.OTHER:  # Its detail is the whole sentence.
            member.value = ast.Constant(f"sentence {number}" + " {}" * reason.value.count("{}"))
    source.write_text(ast.unparse(module))
    return root
