"""The HTTP port for Prometheus and for health checks: see port.py."""
