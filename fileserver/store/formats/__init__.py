"""Data formats of the store: batches of proposals in the log, snapshots, and the results that snapshots contain.

Only :mod:`fileserver.store.formats.legacy` knows what earlier releases wrote.
"""
