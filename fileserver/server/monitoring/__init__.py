"""What monitoring asks for: metrics for Prometheus, and the health check of containers."""
