"""Protects a target that has no record: one at cluster version 8, or one that an earlier release has filled.

Without a record, other clients' changes can only be inferred, and some are missed. `guard` puts `stamps` on the copies,
and `drift` collects the files that changed while the copy was running. `review` judges them by their stamps and by each
cluster's `past`, and `renewals` finds changed TTLs.

At cluster version 9, `review` runs once for each existing standby. The package can go with cluster version 8.
"""
