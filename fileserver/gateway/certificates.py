"""The gateway's certificates, which follow their files as the server's do."""

from __future__ import annotations

import threading
import time

from fileserver.config import ClusterConfig
from fileserver.host.ports.tls import CHECK_SECONDS, InUse, TlsContexts
from raftnode.containment import contained


def follow_certificates(config: ClusterConfig, server_id: int, in_use: InUse) -> TlsContexts:
    """Begin with the certificates that the server uses, and renew them in a thread for as long as the process runs."""
    encryption = TlsContexts(config, server_id, in_use)

    def follow() -> None:
        while True:
            time.sleep(CHECK_SECONDS)
            with contained("following the certificates"):
                encryption.renew()

    threading.Thread(target=follow, daemon=True).start()
    return encryption
