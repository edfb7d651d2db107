"""The files in a server's directory, apart from log and snapshots (:mod:`raftnode.storage`).

``pidfile`` keeps a second server out. ``recovery`` loads everything at the start. ``identity`` and ``members_file``
say which cluster the data belongs to and who its members are; ``member_watch`` keeps both up to date.

``state_files`` reads and writes the small files with a checksum, and ``state_check`` finds and repairs their damage.

``quarantine`` keeps a server from serving whose files differ from those of the others, or have been replaced.
``copy_marks`` records clones and recovery drills.
``last_state`` detects a build that replays the log to a different result.
``lost_log`` recognizes a directory without its log, and ``full_disk`` frees the space to open one.
``lockout`` recognizes an upgrade that would lock out the clients of a cluster without users.

``check`` and ``new_cluster`` are for servers that don't run: they look for damage, and make a new cluster of what one
server has. Both get its state from ``replay``.
"""
