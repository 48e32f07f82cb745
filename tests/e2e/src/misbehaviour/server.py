"""A server that answers each connection with its node's name, and misbehaves as the files in a folder say."""
import os, signal, socket, sys, time

folder, port, node = sys.argv[1], int(sys.argv[2]), socket.gethostname()


def note(word):
    with open(f"{folder}/journal", "a") as journal:
        journal.write(f"{word} {node}\n")


def seconds(name):
    try:
        with open(f"{folder}/{name}") as file:
            return float(file.read())
    except (OSError, ValueError):
        return None


def takes(name):
    try:
        os.remove(f"{folder}/{name}")
        return True
    except OSError:
        return False


def stop(*_):
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    time.sleep(seconds("saving") or 0)
    note("saved")
    sys.exit(0)


if os.path.exists(f"{folder}/dependency-down"):
    sys.exit("cannot connect to the database")
signal.signal(signal.SIGTERM, stop)
listener, began = socket.create_server(("", port)), time.monotonic()
listener.settimeout(0.1)
note("started")
with open("/run/server.ready", "w"):
    pass
time.sleep(seconds("warm-up") or 0)
while True:
    lifetime = seconds(f"lifetime-{node}")
    if takes("die") or lifetime is not None and time.monotonic() - began > lifetime:
        note("died")
        os.kill(os.getpid(), signal.SIGKILL)
    if takes("close"):
        listener.close()
        signal.pause()
    if takes("hang"):
        signal.pause()
    try:
        with listener.accept()[0] as client:
            client.sendall(node.encode())
    except OSError:
        pass
