"""Messages between servers: connections, the handshake, framing and encoding.

Start reading at :class:`~raftnode.network.transport.Transport`. ``links`` is the interface to a network, and
``sockets`` implements it with TCP and TLS. ``codec`` and ``frames`` turn messages into bytes. May import
:mod:`raftnode.eventloop`.
"""
