"""etcd's v3 API, as gRPC and as JSON. It only translates: raftd.api does the work.

port.py routes each request to a `Call` (grpc.py, gateway.py), and methods.py names its handler.
"""
