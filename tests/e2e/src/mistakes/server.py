#!/usr/bin/python3 -S
"""Usage: server.py ANSWER TRIES. Sends ANSWER to each client of port 8080. Like nginx, it tries to bind several times."""
import socket
import sys
import time

for _ in range(int(sys.argv[2])):
    try:
        server = socket.create_server(("", 8080), family=socket.AF_INET6, dualstack_ipv6=True)
        break
    except OSError:
        time.sleep(0.2)
else:
    sys.exit("cannot bind")
while True:
    try:
        with server.accept()[0] as client:
            client.sendall(sys.argv[1].encode())
    except OSError:
        pass
