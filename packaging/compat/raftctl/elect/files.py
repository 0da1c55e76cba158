"""Running agents of 0.4.0 read the timestamp of this file, and crash if it is missing."""
