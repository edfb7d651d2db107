"""The latest changes of all files, within a budget of each server. Start with `history`."""
