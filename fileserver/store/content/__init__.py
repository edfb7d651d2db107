"""Content apart from any name: its layout in pieces, undo records, and sealing it into blobs."""
