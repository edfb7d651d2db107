"""What every protocol uses to execute requests: batches, read barriers, permissions, stagings and one scheduler.

Start with :class:`~fileserver.server.service.service.Service`. It takes and returns the types of
:mod:`fileserver.model`, and knows nothing of any protocol. Below it, a
:class:`~fileserver.server.service.backend.Backend` orders the changes.
"""
