"""The parts of the state. A table keeps its own invariants, and knows neither commands nor the whole state."""
