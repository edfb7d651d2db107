"""The command-line programs of the tools: ``bin/bench``, ``bin/simulate`` and ``bin/torture``."""
