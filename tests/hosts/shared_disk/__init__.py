"""`make test-shared-disk`: two QEMU guests with one disk. Not part of CI."""
