"""Makes the files of another cluster equal to ours, for ``copy``. ``../README.md`` explains the design.

A file in the *source* is an *original*, and its counterpart in the *target* is a *copy*.

For a single pass, `reading` reads either cluster, `comparing` finds the differences, `planning` turns them into
commands, and `sending` commits those. `rules` copies the retention rules.

For ``--follow``, start with `following`. It learns of the source's changes from `watching`, and of missing copies from
`drift`. `rollbacks` checks the source, `journals` protects SQLite databases if nothing may be deleted, and `heartbeat`
reports the progress to the source.

`losses` names what a copy asks about.

`guard` protects other clients' changes with the target's record, which `divergence` interprets. `unrecorded` judges
the files that have no record.
"""
