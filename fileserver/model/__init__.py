"""The types that all layers share. They describe data, and import nothing else of Quintet except for addresses.

A :class:`~fileserver.model.files.File` is changed by :mod:`~fileserver.model.commands`, which travel in proposals and
leave :mod:`~fileserver.model.events` behind. :mod:`~fileserver.model.queries` read it and get
:mod:`~fileserver.model.answers`. The requests in :mod:`~fileserver.model.admin` operate the servers. Whatever can go
wrong is one of the :mod:`~fileserver.model.errors`.
"""
