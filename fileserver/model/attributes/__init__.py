"""What a file has besides its content: attributes, checksums and its origin. Start with `metadata_table`."""
