"""What differs between Linux, macOS and Windows, behind plain functions. Each module has one job."""
