"""The compact form of files that aren't in use: `entries` encodes a file, `pages` a few dozen, `page_list` all.

Snapshots contain pages unchanged, so these encodings are stored formats.
"""
