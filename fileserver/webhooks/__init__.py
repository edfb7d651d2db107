"""``bin/fs notify``: post the changes under a prefix to a URL, in order and at least once.

This is a client, so nobody can make a server connect to an address of their choice. Its only lasting state is a
*position*: the version up to which the receiver has accepted every event. Keeping that in the cluster wouldn't be
safer, because the history is shared and bounded, and other buckets can push any position out of it within seconds. But
every file has its version, so after such a *gap* a listing finds what is new.
"""
