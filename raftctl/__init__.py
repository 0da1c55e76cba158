"""raftctl, the administration tool for raftd clusters. It calls the local node over a Unix socket.

raftctl must start quickly. At startup it imports only click and the connection of raftd.client;
everything else is imported on demand.
"""
