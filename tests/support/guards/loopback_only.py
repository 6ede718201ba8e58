"""Blocks connections to other machines during tests, as if there were no network."""

import errno
import ipaddress
import socket
from typing import Any

_connect, _connect_ex = socket.socket.connect, socket.socket.connect_ex


def _is_remote_address(one: socket.socket, address: Any) -> bool:
    if one.family not in {socket.AF_INET, socket.AF_INET6} or address[0] in {"", "localhost"}:
        return False
    try:
        return not ipaddress.ip_address(address[0]).is_loopback
    except ValueError:  # a hostname
        return True


def _guarded_connect(self: socket.socket, address: Any) -> None:
    if _is_remote_address(self, address):
        raise OSError(errno.ENETUNREACH, "Network is unreachable")
    _connect(self, address)


def _guarded_connect_ex(self: socket.socket, address: Any) -> int:
    return errno.ENETUNREACH if _is_remote_address(self, address) else _connect_ex(self, address)


def block_remote_connections() -> None:
    """Allow this process to connect only to loopback addresses."""
    socket.socket.connect = _guarded_connect  # type: ignore[method-assign]
    socket.socket.connect_ex = _guarded_connect_ex  # type: ignore[method-assign]
