"""Makes the files of another cluster equal to ours, for ``copy``. Each start compares all files again.

A file in the *source* is an *original*, and its counterpart in the *target* is a *copy*.

For a single pass, `reading` reads either cluster, `comparing` finds the differences, `planning` turns them into
commands, and `sending` commits those. `rules` copies the retention rules.

For ``--follow``, start with `following`. It learns of the source's changes from `watching`, and of the target's from
`drift`. `divergence` recognizes the work of others, using the `stamps` on the copies and each cluster's `past`.
`rollbacks` checks a source that reconnects, and `journals` protects SQLite databases if nothing may be deleted.
`renewals` finds TTLs that others have changed, and `heartbeat` reports the progress to the source.
"""
