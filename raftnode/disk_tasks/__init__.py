"""The node's work on the disk, done so that a slow or full disk doesn't stop the server.

* ``saver`` saves what Raft asks for: right away on a fast disk, in a thread on a slow one.
* ``entry_reader`` reads old entries back for followers that are behind.
* ``snapshot_keeper`` makes snapshots, installs received ones, and shortens the log.
* ``disk_space`` prepares space for the log, and deals with full disks. ``reserve_sizer`` sizes the reserve.
* ``log_end_recorder`` records how far the log goes.
* ``scrubber`` finds damage in the log and the snapshots, and ``repairer`` replaces the damaged files.
* ``scrub_schedule`` remembers when the next scrub is due.
* ``saved_clock`` saves the cluster clock.

The modules may import everything in ``raftnode`` but the node itself.
"""
