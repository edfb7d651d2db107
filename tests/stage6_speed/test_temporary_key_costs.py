"""Nothing is stored for a temporary key. ``temporary_key_benchmark.py`` measures its CPU time."""

import json
import os
import shutil
import signal
from pathlib import Path

import pytest

from fileserver.client.core import request_ids
from tests.stage6_speed.signed_load import CONTENT, running_gateway
from tests.support.checkouts import ROOT
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS

pytestmark = [pytest.mark.evidence, pytest.mark.linux("/proc"), pytest.mark.timeout(290)]

KEYS = 10_000
WARM_UP_KEYS = 600


def test_ten_thousand_keys_add_no_log_entry_connection_or_memory(tmp_path, monkeypatch):
    monkeypatch.setattr(request_ids, "_IDLE_SECONDS_MAX", -1)  # The probe makes the server forget clients at once.
    probe = tmp_path / "probe"
    probe.mkdir()
    shutil.copy(Path(__file__).with_name("leak_probe.py"), probe / "sitecustomize.py")
    with_probe = ("env", f"PYTHONPATH={probe}{os.pathsep}{ROOT}")
    with running_gateway(tmp_path / "cluster", prefix=with_probe) as gateway:

        def usage_after(numbers):
            for number in numbers:
                assert gateway.send(gateway.temporary_key(number)) == CONTENT
            answer = probe / f"{gateway.pid}.json"
            answer.unlink(missing_ok=True)
            os.kill(gateway.pid, signal.SIGRTMIN)
            until(answer.exists, PATIENCE_SECONDS)
            return json.loads(answer.read_text()) | {"entries": gateway.files.status()["last_index"]}

        before = usage_after(range(WARM_UP_KEYS))
        after = usage_after(range(WARM_UP_KEYS, WARM_UP_KEYS + KEYS))
    growth = {name: after[name] - amount for name, amount in before.items()}
    assert growth["entries"] == 0
    assert growth["descriptors"] <= 0
    assert growth["tasks"] <= 0
    assert growth["blocks"] < KEYS // 10  # Whatever remained of a key would take at least one.
