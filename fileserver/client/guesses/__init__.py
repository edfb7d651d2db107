"""Catches calls that would lose data or silently do nothing, such as habits from Redis, kazoo or pathlib.

A call that can only destroy data is refused. One that a working program may rely on gets a warning. These modules are
loaded on demand.
"""
