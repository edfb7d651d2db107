"""An in-memory server for ``bin/bench`` to measure."""

from tests.stage1_fileserver.cli.conftest import alone  # noqa: F401 - a fixture
