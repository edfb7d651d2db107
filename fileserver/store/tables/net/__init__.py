"""The safety net (:mod:`fileserver.model.keeping.safety_net`). Start with :mod:`fileserver.store.tables.net.net`."""
