"""`make test-lab LAB=arm64`: builds and tests the package in an emulated arm64 guest."""
