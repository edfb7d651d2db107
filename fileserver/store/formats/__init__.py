"""Data formats of the store: batches of proposals in the log, snapshots, and the results that snapshots contain.

Only :mod:`fileserver.store.formats.released.legacy` knows what earlier releases wrote.
"""
