"""Makes the files of another cluster equal to ours, for ``copy``. Nothing is stored: a restart compares again.

A file in the *source* is an *original*, and its counterpart in the *target* is a *copy*.

For a single pass, `reading` reads either cluster, `comparing` finds the differences, `planning` turns them into
commands, and `sending` commits those. `rules` copies the retention rules.

For ``--follow``, start with `following`. It learns of the source's changes from `watching`, and of copies that went
wrong in the target from `drift`.
"""
