"""What a server keeps on disk: its log, its snapshots and a reading of the cluster clock.

:class:`~raftnode.storage.storage.Storage` is the entrance, and all that the rest of the program needs. Behind it:

* ``recovery`` opens a directory. ``findings`` decides what to start from, ``log_recovery`` tells torn writes from
  damage, ``log_cases`` classifies the damage, and ``repair`` continues a damaged log.
* ``log_end`` records how far the log goes, whenever ``log_end_keeper`` says so.
* ``segmented_log`` appends to the log, in files that ``segments`` creates and recycles. ``log_index`` finds single
  entries again.
* ``reserve`` holds disk space for the next snapshot and segments, and ``shortage`` names the states of a full disk.
* ``snapshots`` writes, receives and reads snapshots.
* ``read_back`` checks the files of a running server.
* ``log_format``, ``snapshot_format`` and ``checksums`` define the files. They are pure: bytes in, values out.
* ``filesystem`` makes every system call, so that tests can replace the disk. ``direct_io`` speeds up its appends.
* ``errors`` lists what can go wrong.

Nothing here knows about Raft's rules, the network or the event loop; all calls block.
"""
