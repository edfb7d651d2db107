"""Locks and elections, built from ordinary requests.

``lock`` and ``async_lock`` define what users see. A ``contender`` waits in a ``queue`` until its ``lookout`` wakes it,
and a ``holding`` renews the ``lock_file``; like the core, these await only a session and its driver. ``election`` tells
who leads, and a ``campaign`` repeats an election. A ``fence`` ties a transaction to a lock. The ``announcer`` behind an
``announcement`` uses the same kind of lease for service discovery.
"""
