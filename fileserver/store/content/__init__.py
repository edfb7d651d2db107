"""Content apart from any name: its layout in pieces, reverse deltas, and sealing it into blobs."""
