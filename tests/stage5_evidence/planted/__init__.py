"""Bugs that are planted in simulated servers, to prove that the simulator finds such bugs.

Each bug is a class of server (:class:`~tests.stage5_evidence.planted.buggy_server.BuggyServer`) that changes what
passes an interface, and leaves the code on both sides alone:

* ``messages``: what a server sends to and receives from other servers
* ``links``: priorities and timers that fail only on a bad link; most of these patch the product
* ``disk``: what the file system does
* ``application``: how committed entries change the files
* ``history``, ``past``: transactions, watches, and what servers remember of earlier changes
* ``kept``: rules, kept versions and the state at an earlier instant; these patch the product
* ``dates``: believing a wrong wall clock; these patch the product
* ``consensus``: what the Raft core is told, and what it tells the node
* ``features``: locks, memcached's commands, verify, signing in, settings and upgrades; some of these patch the product
* ``folders``: copying, renaming, listings, dates, attributes and replaced content; most of these patch the product
* ``proposals``: the scheduler, uploads, batches, and the store's fast path and transactions; these patch the product
* ``blobs``: saving, caching, removing and repairing large content; most of these patch the product
* ``sealing``: moving content of medium size into blobs and back; these patch the product
* ``mounts``: names, writes, caches and locks of a mount; these patch the product
* ``meetings``: reverts and lifecycle rules among locks and mounts; these patch the product
* ``marks``: data that is taken for a lock, or the reverse; these patch the product
* ``services``: fenced transactions, announcements and campaigns; these patch the product
* ``undoing``: which changes an undo takes back, and which it spares; these patch the product
* ``replies``: what clients are answered, and the server's clock

A bug's docstring says what it would mean for users; ``known_from`` names a system that had it. Run them with
``bin/simulate --bugs``.
"""
