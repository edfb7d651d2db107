"""Backups of a running cluster, and copies from one to another.

:mod:`~fileserver.backup.archive` is the format of backup files. The other modules do one job each, through a
:class:`~fileserver.client.Client` and with little memory, however many files there are.
"""
