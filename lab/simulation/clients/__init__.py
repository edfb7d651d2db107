"""Simulated clients, which speak the protocols with code of their own and have every reply checked."""
