"""The simulated cluster: servers that run the real code, their disks, network and clocks, and faults."""
