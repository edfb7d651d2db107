"""Chooses the files for every command that works on many. ``docs/reference/choosing-files.md`` has the rules.

Start with `choosing.select`. It leaves out locks and the `exclusions`.
A command that creates files asks `clashes` first. `pattern_mistakes` catches patterns that were meant for other tools.
`nearby` saves lookups when many files are named.
"""
