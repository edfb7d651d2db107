"""A test of the whole product: real programs and servers, checked against one model.

An *example* is a list of *steps*, such as a write through S3, a ``revert -r`` or the death of a server. All steps work
on the same few names, so features meet. Read the modules in this order:

* ``model``: the names, and what users were promised
* ``world``: what a step can do and check; it also writes each action down as a line for a shell
* ``protection``: checks after each step that the protected versions are intact
* ``losses``: checks that a command loses nothing without consent
* ``steps/`` and ``catalogue``: the steps, by subject
* ``plan``, ``situations``, ``preludes``: the default run, in which every step meets every situation
* ``search``: makes random examples, runs any example, and shortens one that fails
* ``clusters``, ``ways``, ``recipes``, ``limits``: the servers, the protocols, and the limits that are lowered
* ``known_failures``: problems that aren't fixed yet
* ``planted_bugs``: bugs that prove that the test finds bugs
* ``replay``: runs the lines that a failure has printed
"""
