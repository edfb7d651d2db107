"""Sockets, clocks and tasks for the core.

``blocking`` has threads, ``asynchronous`` serves Trio and asyncio, and ``plain_asyncio`` is for our own programs.
"""
