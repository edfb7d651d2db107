"""Earlier versions of files: instants, former names, purges, and the checks before a revert."""
