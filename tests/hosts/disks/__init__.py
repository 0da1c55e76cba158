"""`make test-lab LAB=disks`: replicated disks with real DRBD, in two QEMU guests."""
