"""The versions that rules keep (:mod:`fileserver.model.kept`). Start with :mod:`fileserver.store.kept.version_table`.

Unlike the history, all of this is replicated state: it depends on no setting of a server.
"""
