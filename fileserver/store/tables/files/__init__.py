"""The current files with their indexes and views. Start with `file_table`."""
