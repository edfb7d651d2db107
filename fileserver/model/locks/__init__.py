"""The two kinds of locks: lock files, and the ranges that programs lock in a mount."""
