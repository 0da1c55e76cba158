"""Commands for services, disks, jobs and host maintenance. raftd.ha implements the features."""
