"""Running many seeds, repeating one with other settings, and making a failure small."""
