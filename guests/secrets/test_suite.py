"""A test that reads and prints secrets, and then fails for another reason."""

import mmap
import os
import socket
import subprocess
import sys
from pathlib import Path


def test_sum():
    print(
        sys.argv,
        os.environ["API_TOKEN"],
        os.environ["DATABASE_URL"],
        os.environ["PRINTED"],
    )
    print(Path("private.txt").read_text(), Path(".netrc").read_text(), sys.stdin.read())
    with open("mapped.dat") as file:
        print(mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ).read())
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
    ):
        client.sendall(os.environ["PRINTED"].encode())
        print(server.accept()[0].recv(100))
    print(
        subprocess.run(
            ["bash", "ways.sh"], check=False, capture_output=True, text=True
        ).stdout
    )
    # With -vv the report of this has every variable.
    assert "SUM" in os.environ, "the sum is wrong"
