"""`make test-disks`: replicated disks with real DRBD, in two QEMU guests. See __main__.py."""
