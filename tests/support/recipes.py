"""The code of docs/recipes.md."""

import re
from pathlib import Path
from types import ModuleType

PAGE = Path(__file__).parents[2] / "docs" / "recipes.md"
BLOCKS = re.findall(r"^```python\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)
SOURCE = "\n".join(BLOCKS)


def load(source: str = SOURCE) -> ModuleType:
    """Return a module with all recipes."""
    module = ModuleType("recipes")
    exec(compile(source, "<recipes>", "exec"), vars(module))
    return module
