"""Catches wrong first guesses, such as habits from Redis, kazoo or pathlib, and names the right call.

A call that can only destroy data is refused. One that a working program may rely on gets a warning. These modules are
loaded on demand.
"""
