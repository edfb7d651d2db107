"""Keeps the files of another cluster equal to ours, for ``copy --follow``.

`following` decides which versions the target needs next, from a watch and from what `comparing` finds. `sending` makes
these versions one transaction there, and `rules` copies the rules. Nothing is stored: a new start compares again.
"""
