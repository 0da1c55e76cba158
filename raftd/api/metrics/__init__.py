"""Numbers for monitoring. `Metrics.collect` gathers them; families.py names them."""
