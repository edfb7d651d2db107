"""One server process: what surrounds the client connections and the cluster.

:func:`~fileserver.server.server.serve` constructs all parts of a server and runs them. Start reading there. ``alone``
runs a server without a cluster. The modules of each line may import those of the lines before it:

* ``shutdown``, ``programs``: signals, and starting other programs
* ``line_writer``, ``server_log``, ``audit_log``: the server's log and the audit log
* ``ports``, ``tls``, ``exposure``: listening, the TLS settings of each port, and warnings about open ports
* ``directory``: the server's files, apart from log and snapshots
* ``monitoring``: probes and metrics
* ``http``: the HTTP port, which a process of its own serves (:mod:`fileserver.gateway`)
"""
