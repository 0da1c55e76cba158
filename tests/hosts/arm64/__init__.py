"""`make test-arm64`: builds and tests the package in an emulated arm64 guest. See __main__.py."""
