"""Sockets, clocks and tasks for the core: ``blocking`` with threads, ``asynchronous`` for Trio and asyncio."""
