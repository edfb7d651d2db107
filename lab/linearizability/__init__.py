"""Check whether the replies that clients saw were linearizable.

`history` defines what a history is, `history_json` stores one in a file, and `checker.check` decides. For each file,
`prepare` extracts what matters, and `search` looks for an order that `model` allows.
"""
