"""What can be asked about the state without changing it: the past, listings, and what is due."""
