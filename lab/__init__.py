"""Tools that test and measure the product: simulation, torture, linearizability, benchmarks.

The product never imports anything from here, and only a checkout has it.
"""
