"""Who gets in: users and their secrets, servers that join, and the cluster's public name. Start with `users`."""
