"""The commands for files and folders, with their input and output."""
