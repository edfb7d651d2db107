"""Running under systemd. The units are in ``deploy/systemd``, and the wheel has them in this folder.

* ``notify``, ``starting``: what a running service tells systemd, with messages and with its exit status
* ``unit``, ``requirements``, ``service``: what ``--service`` writes, checks and does
* ``jobs``: the nightly backup, the mounts and the copies, which ``bin/fs`` installs with the same code
* ``upgrading``: rewrites the units of those jobs for a new release
* ``renewal``: delivers the certificates that certbot has renewed
* ``ownership``: keeps the service's files its own when root uses them
"""
