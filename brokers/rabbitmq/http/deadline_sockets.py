"""Sockets that enforce an overall deadline on DNS lookups, connects, reads and writes, and a limit on received bytes.

`requests` has only a read timeout, which a server that sends one byte per second never triggers. Instead, each thread
stores the deadline of its current request, and no socket operation waits beyond that deadline.
"""

import errno
import ipaddress
import os
import socket
import ssl
import sys
import threading
from collections.abc import Callable
from typing import Any

from brokers.core import clock

type Address = tuple[socket.AddressFamily, tuple[Any, ...]]


# Cloud metadata addresses, which serve instance credentials. No server that Warren calls uses them.
_CREDENTIALS = frozenset(
    map(
        ipaddress.ip_address,
        (
            *("169.254.169.254", "169.254.170.2", "169.254.170.23", "100.100.100.200"),
            *("fd00:ec2::254", "fd00:ec2::23", "fd20:ce::254"),
        ),
    )
)


class TooLargeError(Exception):
    """A response exceeds the size limit. This isn't an OSError, which libraries would report as a lost connection."""


class RequestDeadline(threading.local):
    """The deadline and size limit of the current thread's request, and whether the request opened a new connection."""

    ends_at: float = float("inf")
    read_timeout: float = 60.0
    max_bytes: int = sys.maxsize
    received_bytes: int = 0
    connected: bool = False

    def begin(self, read_timeout: float, total_timeout: float, max_bytes: int = sys.maxsize) -> None:
        """Start the deadline for a new request. Both timeouts are in seconds."""
        self.ends_at = clock.monotonic() + total_timeout
        self.read_timeout = read_timeout
        self.max_bytes = max_bytes
        self.received_bytes = 0
        self.connected = False

    def get_remaining_seconds(self) -> float:
        """Return the seconds until the deadline. Raises TimeoutError if it has passed."""
        left = self.ends_at - clock.monotonic()
        if left <= 0:
            raise TimeoutError("the request timed out")
        return left

    def get_socket_timeout(self) -> float:
        """Return the timeout for the next socket operation. Raises TimeoutError if the deadline has passed."""
        return min(self.read_timeout, self.get_remaining_seconds())

    def receive(self, recv_into: Callable[..., int], buffer: Any, *args: Any, **kwargs: Any) -> int:
        """Call a socket's `recv_into`. Raises TooLargeError if the size limit has been reached."""
        allowed = self.max_bytes - self.received_bytes
        if allowed <= 0:
            raise TooLargeError
        # Reading ahead must not fail a response whose needed part is within the limit.
        size = recv_into(memoryview(buffer)[:allowed], *args, **kwargs)
        self.received_bytes += size
        return size


CALL = RequestDeadline()


class DeadlineSocket(socket.socket):
    """A TCP socket whose reads and writes time out at the current request's deadline."""

    def recv_into(self, buffer: Any, *args: Any, **kwargs: Any) -> int:
        self.settimeout(CALL.get_socket_timeout())
        return CALL.receive(super().recv_into, buffer, *args, **kwargs)

    def sendall(self, *args: Any, **kwargs: Any) -> None:
        self.settimeout(CALL.get_socket_timeout())
        super().sendall(*args, **kwargs)


class DeadlineSSLSocket(ssl.SSLSocket):
    """A TLS socket whose handshake, reads and writes time out at the current request's deadline."""

    def recv_into(self, buffer: Any, *args: Any, **kwargs: Any) -> int:
        self.settimeout(CALL.get_socket_timeout())
        return CALL.receive(super().recv_into, buffer, *args, **kwargs)

    def sendall(self, *args: Any, **kwargs: Any) -> None:
        self.settimeout(CALL.get_socket_timeout())
        super().sendall(*args, **kwargs)

    def do_handshake(self, block: bool = False) -> None:
        self.settimeout(CALL.get_socket_timeout())
        super().do_handshake(block)


def resolve_host(host: str, port: int, timeout: float) -> list[Address]:
    """Resolve a host to socket addresses within `timeout` seconds. Raises socket.gaierror.

    The C library's resolver has no timeout option, so the lookup runs in a thread that is abandoned on timeout.
    """
    try:
        records = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        return [(family, address) for family, _, _, _, address in records]
    except socket.gaierror:
        pass  # a host name, not an IP address
    answer: list[list[Address]] = []
    failure: list[BaseException] = []

    def run_lookup() -> None:
        try:
            records = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
            answer.append([(family, address) for family, _, _, _, address in records])
        except (OSError, UnicodeError) as error:
            failure.append(error)

    asking = threading.Thread(target=run_lookup, name=f"resolve {host}", daemon=True)
    asking.start()
    asking.join(timeout)
    if answer:
        return answer[0]
    if failure and isinstance(failure[0], socket.gaierror):
        raise failure[0]
    if failure:
        raise socket.gaierror(socket.EAI_NONAME, "invalid host name")
    raise socket.gaierror(socket.EAI_AGAIN, f"no response from the resolver within {timeout:.1f} s")


def try_resolve_host(host: str) -> list[str]:
    """Return a host's IP addresses, or none if the lookup fails or is slow, as it often is behind a proxy."""
    try:
        return [str(address[0]) for _, address in resolve_host(host.rstrip("."), 0, 2.0)]
    except socket.gaierror, UnicodeError:
        return []


def is_cloud_metadata_address(address: str) -> bool:
    """Return whether an IP address belongs to a cloud provider's instance metadata service."""
    ip = ipaddress.ip_address(address.partition("%")[0])
    return (getattr(ip, "ipv4_mapped", None) or ip) in _CREDENTIALS


def connect_socket(addresses: list[Address], timeout: float) -> DeadlineSocket:
    """Try each address in turn, and return the first socket that connects.

    Addresses of cloud metadata services are never tried. If every attempt fails, the last OSError is raised.
    """
    last: OSError = OSError("the name has no address")
    for family, address in addresses:
        if is_cloud_metadata_address(str(address[0])):
            last = OSError(errno.EHOSTUNREACH, os.strerror(errno.EHOSTUNREACH))
            continue
        sock = DeadlineSocket(family, socket.SOCK_STREAM)
        try:
            sock.settimeout(min(timeout, CALL.get_remaining_seconds()))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.connect(address)
        except OSError as error:
            sock.close()
            last = error
        else:
            return sock
    raise last
