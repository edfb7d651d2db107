"""Networks between real servers that can be cut, delayed and shaped."""
