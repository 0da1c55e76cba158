"""Prometheus metrics. `Metrics.collect` gathers them, and families.py lists them."""
