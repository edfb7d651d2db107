"""The protocols of the client ports, as thin layers on the service, and the sockets below them.

:class:`~fileserver.server.frontends.client_loop.ClientLoop` moves bytes between sockets and conversations. A
:class:`~fileserver.server.frontends.conversation.Conversation` has no I/O; :mod:`~fileserver.server.frontends.line` and
:mod:`~fileserver.server.frontends.memcached` have one subclass each.
"""
