"""What the test passes to a client."""

import os
import socket
from pathlib import Path

URL, HOSTNAME = os.environ["APP_BROKER"], os.environ["APP_HOSTNAME"]
# Libraries put the hostname in queue names, and changing the real one requires privileges.
socket.gethostname = lambda: HOSTNAME


def should_fail() -> bool:
    return Path(os.environ["APP_DIRECTORY"], "FAIL").exists()


def record(event: str) -> None:
    with Path(os.environ["APP_DIRECTORY"], "calls").open("a") as calls:
        calls.write(f"{event}\n")
