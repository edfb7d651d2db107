"""One server process: what surrounds the client connections and the cluster.

:func:`~fileserver.server.server.serve` constructs all parts of a server and runs them. Start reading there. ``alone``
runs a server without a cluster. The folders, of which each may import those before it:

* ``process``: signals, memory allocation, and starting other programs
* ``logs``: the server's log and the audit log
* ``network``: listening, the TLS settings of each port, and warnings about open ports
* ``directory``: the server's files, apart from log and snapshots
* ``monitoring``: probes and metrics
* ``http``: the HTTP port, which a process of its own serves (:mod:`fileserver.gateway`)
"""
