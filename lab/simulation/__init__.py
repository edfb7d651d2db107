"""Run a whole cluster in one thread, on simulated time, network and disks. One seed decides everything that happens.

The servers run the product's own code, from client connections to the log on disk. Only what surrounds them is
simulated: bytes between clients and servers, messages between servers, the file system and the clocks.

* ``simulation``: one run; puts together all that follows.
* ``environment``: what servers, clients and faults share.
* ``server``: a server whose disk and clock outlive its process.
* ``line_client``, ``watching_client``, ``users``: clients of the line protocol; ``request_source`` draws requests.
* ``memcached_client``, ``uploading_client``, ``verifying_client``, ``careless_client``: one feature each, as scripts.
* ``programs``: the product's own client on a simulated ``driver``: requests, locks, watches and mirrors.
* ``network``, ``disks``, ``simulated_disk``, ``simulated_time``, ``runtime``, ``turns``: what a server finds around it.
* ``faults``: crashes, partitions, pauses, disk errors and the like.
* ``options``, ``settings``: what is drawn from the seed, and how to write it on the command line.
* ``consistency``, ``history``: check files and replies against ``model``, a second and simpler store.
* ``locks``, ``timeline``: check who holds a lock, and what watches and mirrors show.
* ``raft_invariants``: checks Raft's safety properties after every step.
* ``durability``: checks votes and commits, and what servers remember when they restart.
* ``recovery``: checks that the cluster works again once faults have ended.
* ``full_disks``: checks that disks which stay full are no dead end.
* ``minority``: checks that servers which stay down or full don't stop the others; ``trial_client`` drives both.
* ``run``, ``campaign``, ``shrink``: run one seed; run many; make a failing run smaller.
* ``watcher``, ``trace``, ``diagram``: show a run as lines of text or as a drawing.
"""
