"""A round-robin TCP load balancer in front of a local cluster."""

import itertools
import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress

import requests

from dashboard.demo.local_rabbitmq import LocalBroker
from tests.support.servers.port_forward import PortForward

_HEALTH_CHECK_S = 3


class _Listener(PortForward):
    request_queue_size = 128

    def __init__(self, ports: dict[str, int], unhealthy: set[str]) -> None:
        super().__init__("")
        self._ports, self._unhealthy = ports, unhealthy
        self._nodes = itertools.cycle(ports)

    def connect_upstream(self) -> socket.socket:
        for node in itertools.islice(self._nodes, 2 * len(self._ports)):
            if node not in self._unhealthy:
                with suppress(ConnectionError):  # Try the next node.
                    return socket.create_connection(("127.0.0.1", self._ports[node]))
        raise ConnectionRefusedError


@contextmanager
def run_balancer(nodes: Sequence[LocalBroker]) -> Iterator[list[int]]:
    """Yield the AMQP port and the management port. A node gets connections for as long as it serves HTTP."""
    unhealthy, stopped = set(), threading.Event()

    def check_health(node: LocalBroker) -> None:
        while not stopped.wait(_HEALTH_CHECK_S):
            try:
                requests.head(f"{node.management}/favicon.ico", timeout=_HEALTH_CHECK_S)
                unhealthy.discard(node.node)
            except requests.RequestException:
                unhealthy.add(node.node)

    with ExitStack() as stack:
        stack.callback(stopped.set)
        for node in nodes:
            threading.Thread(target=check_health, args=(node,), daemon=True).start()
        ports = []
        for name in ("amqp_port", "management_port"):
            listener = stack.enter_context(_Listener({node.node: getattr(node, name) for node in nodes}, unhealthy))
            threading.Thread(target=listener.serve_forever, daemon=True).start()
            stack.callback(listener.shutdown)
            ports.append(listener.server_address[1])
        yield ports
