"""The protocols of the client ports, as thin layers on the service, and the sockets below them.

:class:`~fileserver.frontends.client_loop.ClientLoop` moves bytes between sockets and conversations. A
:class:`~fileserver.frontends.conversation.Conversation` has no I/O; :mod:`~fileserver.frontends.line` and
:mod:`~fileserver.frontends.memcached` have one subclass each.
"""
