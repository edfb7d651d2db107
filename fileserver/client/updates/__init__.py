"""The `update` method of both clients: the read-modify-write loop, and the queues in front of it."""
