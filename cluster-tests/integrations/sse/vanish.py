"""Opens a stream, stops answering as after a network cut, and prints the seconds until the broker frees it.

Usage: vanish.py PORT
"""

import ctypes
import http.client
import json
import socket
import struct
import sys
import time

SO_ATTACH_FILTER = 26
BPF_RETURN_CONSTANT = 0x06


def listeners(port: int) -> int:
    connection = http.client.HTTPConnection("127.0.0.1", port)
    connection.request("GET", "/mqtt/stats")
    count = json.load(connection.getresponse())["totalListeners"]
    connection.close()
    return count


def main() -> None:
    port = int(sys.argv[1])
    stream = socket.create_connection(("127.0.0.1", port))
    stream.sendall(b"GET /mqtt-sse HTTP/1.1\r\nHost: localhost\r\n\r\n")
    stream.recv(4096)
    # The kernel discards every packet for this socket, so it sends neither an ACK nor a reset.
    program = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RETURN_CONSTANT, 0, 0, 0))
    stream.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program)))
    began = time.monotonic()
    while listeners(port) > 0:
        time.sleep(0.05)
    print(time.monotonic() - began)


if __name__ == "__main__":
    main()
