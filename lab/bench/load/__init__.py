"""The load generator: many clients in one thread, the requests that they send, and what came of them."""
