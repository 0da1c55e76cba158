"""The Debian package on booted hosts. These tests need root."""
