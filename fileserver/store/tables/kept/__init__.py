"""The versions that rules keep (:mod:`fileserver.model.keeping.kept`).

Start with :mod:`fileserver.store.tables.kept.version_table`. Unlike the history, kept versions are replicated state,
which depends on no setting of a server.
"""
