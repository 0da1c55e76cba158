"""Tests of raftd.storage, with the same file names."""
