"""The properties that each run must satisfy. A check that fails raises `Violation`."""
