"""Faults, and the plan that says when each begins and ends."""
