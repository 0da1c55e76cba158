"""Parses options, arguments and input files, and completes them in shells."""
