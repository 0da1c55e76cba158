"""The data, programs and interfaces of earlier releases keep working."""
