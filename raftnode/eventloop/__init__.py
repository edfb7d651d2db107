"""One loop that waits for every socket of a server, alongside Trio's tasks.

It knows nothing of Raft or files: it calls each ready socket's handler, then the node. Imports nothing else of
:mod:`raftnode`.
"""
