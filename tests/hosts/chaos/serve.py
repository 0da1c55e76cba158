"""The program of the test's services: `serve.py PORT FILE` answers each connection with FILE.

It takes systemd's socket if there is one. It needs a second to stop, so that the observer sees it
beside the next holder if a lock is released too early. It crashes at each request while the file
/run/PROGRAM.crashes exists.
"""

import os
import signal
import socket
import sys
import time


def stop(*_):
    time.sleep(1)
    os._exit(0)


def main():
    signal.signal(signal.SIGTERM, stop)
    with open(sys.argv[2], "rb") as file:  # noqa: PTH123
        answer = b"HTTP/1.0 200 OK\r\n\r\n" + file.read()
    if "LISTEN_FDS" in os.environ:
        listener = socket.socket(fileno=3)
    else:
        listener = socket.create_server(("", int(sys.argv[1])))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
    while True:
        with listener.accept()[0] as client:
            if os.access(f"/run/{sys.argv[0].rpartition('/')[2]}.crashes", os.F_OK):
                os._exit(1)
            try:
                client.settimeout(1)
                client.recv(1000)
                client.sendall(answer)
            except OSError:
                continue


if __name__ == "__main__":
    main()
