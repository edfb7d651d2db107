"""What commands do to the state. Start with `executor`."""
