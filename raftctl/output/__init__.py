"""Formats and prints the commands' results, as tables or as JSON."""
