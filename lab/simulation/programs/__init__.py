"""Simulated programs, which run the product's client on a simulated driver and check what it promises."""
