"""Checks that what a simulated cluster does is right: a second, simpler store, and comparisons with it.

Throughout a run, the simulator checks that:

* Raft's safety properties hold after every step.
* Every applied change and every reply, also over memcached, agrees with a second, simpler store. That includes the
  history, attributes, permissions, quotas and multipart uploads.
* With the option ``keepers``, which a quarter of the seeds have, all servers keep exactly the model's versions, and
  remove each one when it is due. The past is shown exactly, or refused because part of it is gone.
* All servers agree on what the safety net holds, and keep its blobs. A version comes back from it exactly, and never
  after a purge.
* With the option ``users``, an expired user can neither read nor change anything. No user expires early because of a
  minority of wrong clocks, and each one that is due has expired in the end.
* Rules keep all data, whether or not the model agrees. With the option ``marks``, clients append to locks and marked
  data, and patch, copy, rename, touch and overwrite them.
* With the option ``publishers``, tags and the settings of buckets are the same everywhere, and an unauthenticated
  client gets exactly what is public at one instant.
* Each batch decodes to what clients sent, in a form that the cluster version allows.
* Throttled clients get their turn, and no request raises an exception.
* Blobs are equal on all servers, durable before an entry, a snapshot or an answer relies on them, counted by quotas,
  and never removed while in use. In the end, all damage is repaired and nothing has leaked.
* ``verify`` finds any flipped bit, and never stops a healthy server.
* The client makes each change once, and never after ``NotAppliedError``, while its tasks stall and are cancelled.
* A lock has one holder at a time, its fencing tokens rise, and no waiter is overtaken or starved. Neither the revert of
  a folder nor a lifecycle rule displaces a holder.
* With the option ``updaters``, the client's updates, increments, conditional touches and reverts leave the content and
  the exact deadline that they promise, while they race with each other and with expiry.
* With the option ``undoers``, the client's undo changes only files with a selected change, gives each its state before
  the first of those, overwrites no other change, destroys no renamed file, and misses nothing.
* With the option ``services``, a fenced transaction commits only during its term, an announcement comes back and spares
  its successor, and a campaign outlasts lost terms and outages.
* With the option ``keyed``, a change with an idempotency key is applied once, and each repetition gets its result.
* With the option ``failovers``, a copy leaves alone what an application has changed in the standby. It
  continues after harmless changes, and after a rollback of the standby.
* Watches have no gaps or repeats, and mirrors show only states between transactions.
* With the option ``mounts``, which a quarter of the seeds have, each system call on a simulated kernel gets a result
  that a model of a file system allows. The tree stays a tree, no write is lost or made twice, conflicting locks are
  never held together, and a mount that has lost its locks changes nothing. Nothing that was written
  for a file arrives in the one that has replaced it, and the revert of a folder changes no locked file.
* With the option ``old-majority``, the cluster that ``recover`` has made takes nothing from the old servers.
  Those stop as soon as one of them reaches the new cluster.
* With the option ``bad-links``, a slow, lossy or long link fails no request, and causes no election and no resending.
* With the option ``tunnel``, a program sends nothing but ``status`` to another cluster at its members' addresses.
"""
