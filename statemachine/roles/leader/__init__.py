"""The leader. ``leadership`` takes entries and commits them; each other module is one of the leader's duties.

``replication`` brings the logs of the followers up to date, by what ``progress`` knows of each. ``reads`` confirms
that the leader still leads, ``membership`` changes the members, and ``own_disk`` notices when the leader's disk hangs.
Two modules only save time: ``majority_first`` for a busy leader, and ``follower_reads`` for reads at followers.
"""
