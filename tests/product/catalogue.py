"""All steps. A step registers itself when its module is imported."""

import pkgutil
from importlib import import_module

from tests.product import steps

for _module in pkgutil.iter_modules(steps.__path__):
    import_module(f"{steps.__name__}.{_module.name}")

STEPS = steps.STEPS
