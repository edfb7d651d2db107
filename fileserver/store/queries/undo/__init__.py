"""Finds out what an undo has to do, without changing anything. Start with `planner`."""
