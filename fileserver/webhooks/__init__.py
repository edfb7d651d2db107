"""``bin/fs notify``: post the changes under a prefix to a URL, in order and at least once.

This is a client, so nobody can make a server connect to an address of their choice. Its only lasting state is a
*position*: the version up to which the receiver has accepted every event. The cluster records that (`record`), and so
can a local file (`state_file`). Either may lag, which only repeats events.

The history is shared and bounded, so other buckets can push any position out of it within seconds. But every file has
its version, so after such a *gap* a listing finds what is new.
"""
