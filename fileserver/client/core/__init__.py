"""What every client does between a request and its reply: framing, signing in, failover, retries and ``once``.

The core has no sockets, threads or clocks. Its coroutines await only a :class:`~fileserver.client.core.driver.Driver`,
so the same code runs in blocking programs, under Trio and asyncio, and in the simulator. Begin with
:mod:`~fileserver.client.core.session`.

Below a session, `Servers` chooses a server and signs in, a `Connection` matches replies to requests and adds ``once``,
and a `Stream` times out when the server is silent.
"""
