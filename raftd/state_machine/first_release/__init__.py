"""Reads what the first release stored: the 0.1.0 whose keys had no history (commit 965bcf1).

It used the same format numbers as the second 0.1.0, so its data are recognised by their content.
"""
