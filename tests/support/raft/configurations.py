"""Hypothesis strategies for the members of a cluster."""

from __future__ import annotations

from hypothesis import strategies as st

from statemachine.interface.configuration import Configuration

SERVERS = st.integers(1, 9)
CONFIGURATIONS = st.builds(
    lambda voters, learners: Configuration(voters=voters, learners=learners - voters),
    st.frozensets(SERVERS, min_size=1),
    st.frozensets(SERVERS),
)
