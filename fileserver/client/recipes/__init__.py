"""Locks and elections, built from ordinary requests. Like the core, this code awaits only a session and its driver."""
