"""Checks of the manual, the packaging and the release process."""
