"""What a cluster records about the copies that it receives, and about the standbys that follow it."""
