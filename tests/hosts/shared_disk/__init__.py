"""`make test-lab LAB=shared_disk`: two QEMU guests with one disk. Not part of CI."""
