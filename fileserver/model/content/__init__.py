"""The content of files: in pieces, in blobs, and as digests. Start with `contents`."""
