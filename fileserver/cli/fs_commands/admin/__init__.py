"""The commands for the cluster itself: its status, members, users, certificates and backups."""
