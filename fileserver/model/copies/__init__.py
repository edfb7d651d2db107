"""What a cluster records about the copies that it receives, and the standbys and webhooks that follow it."""
