"""Measurements besides the cases: growth, the disk, distance, large files, uploads and the mount."""
