"""The Raft assignment: ``bin/assignment`` writes a copy of the project with gaps, and ``bin/grade`` scores it there."""
