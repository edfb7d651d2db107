"""A server's status, and the problems that follow from it. Start with `status`."""
