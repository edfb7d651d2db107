"""Raft (Ongaro's thesis, "Consensus: Bridging Theory and Practice"), without any input or output.

:class:`statemachine.raft.Raft` takes events, with the time inside them, and says what to do. It uses no clock, tasks,
callbacks or randomness of its own, so tests and the simulator run it as they like. The package imports only the
standard library and attrs.

Read in this order:

* :mod:`statemachine.interface`: what goes in and out
* :mod:`statemachine.raft`: how events reach the present role, and how roles change
* :mod:`statemachine.roles`: follower, candidate and leader, with the thesis' rules quoted above the code that
  implements them
* :mod:`statemachine.state`: what a server has in every role, such as its log

The lab's ``InvariantChecker`` checks a whole cluster after every step, in tests and simulation.
"""
