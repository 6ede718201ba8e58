"""Relays Warren's AMQP connections on loopback, so that one kill can interrupt several replays at chosen points."""

import re
import selectors
import socket
import socketserver
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from tests.support.waiting import wait_until

# The class and method IDs of connection.open, which the vhost follows.
_OPEN = b"\x00\x0a\x00\x28"
# AMQP 1.0 has the vhost in a string, after the string's length.
_AMQP10_VHOST = re.compile(rb"\xa1(.)vhost:", re.DOTALL)
# Those of basic.consume and basic.get, or an AMQP 1.0 source that is a queue.
_READ = re.compile(rb"\x00\x3c\x00[\x14\x46]|\x00\x53\x28\xd0.{8}\xa1./queues/", re.DOTALL)
# A basic.ack frame from its size on, or the outcome `accepted`.
_ACK = re.compile(rb"\x00\x00\x00\x0d\x00\x3c\x00\x50|\x41\x00\x53\x24\xd0")
# The start of a basic.publish, or the end of an unsettled transfer and the start of its header section.
_PUBLISH = re.compile(rb"\x00\x3c\x00\x28\x00\x00|\x43\x42\x42\x00\x53\x70")


@dataclass
class Hold:
    """Stops a vhost's connections at their first ack, or once Warren has sent this many `publishes`."""

    publishes: int
    # Whether the data that triggers the hold is held too.
    loses_data: bool
    is_reached: threading.Event = field(default_factory=threading.Event)
    is_released: threading.Event = field(default_factory=threading.Event)
    disconnects: bool = False

    def forward(self, broker: socket.socket, data: bytes) -> None:
        publishes = len(_PUBLISH.findall(data))
        self.publishes -= publishes
        is_due = _ACK.search(data) or (publishes and self.publishes <= 0)
        if self.is_reached.is_set() or (is_due and self.loses_data):
            self._wait()
        broker.sendall(data)
        if is_due:
            self._wait()

    def _wait(self) -> None:
        self.is_reached.set()
        self.is_released.wait()
        if self.disconnects:
            raise ConnectionAbortedError


class Network(socketserver.ThreadingTCPServer):
    """While `is_up` is false, new connections are closed at once."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self, amqp_url: str) -> None:
        super().__init__(("127.0.0.1", 0), _Relay)
        self.broker_port = urlsplit(amqp_url).port
        self.url = f"amqp://127.0.0.1:{self.server_address[1]}"
        self.is_up = True
        self.relays: set[_Relay] = set()
        self.holds: dict[str, Hold] = {}
        self.read_locks: dict[str, threading.Lock] = defaultdict(threading.Lock)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @contextmanager
    def exclude_readers(self, vhost: str) -> Iterator[None]:
        """Wait for the connections that read messages in a vhost to end, and delay new reads."""
        with self.read_locks[vhost]:
            wait_until(lambda: not any(one.has_read for one in self._list_relays(vhost)), 90, "Warren stops reading")
            yield

    def stall(self, vhost: str, *, loses_publishes: bool) -> None:
        """From a vhost's next publish on, drop the broker's replies on that connection, as a crash would."""
        for relay in self._list_relays(vhost):
            relay.loses_publishes = loses_publishes
            relay.should_stall = True

    def is_stalled(self, vhost: str) -> bool:
        return any(relay.is_stalled for relay in self._list_relays(vhost))

    def release_holds(self, *, disconnects: bool) -> None:
        """Let the held connections continue, or close them and drop their data."""
        while self.holds:
            _, hold = self.holds.popitem()
            hold.disconnects = disconnects
            hold.is_released.set()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def _list_relays(self, vhost: str) -> list[_Relay]:
        return [relay for relay in self.relays.copy() if relay.vhost == vhost]


class _Relay(socketserver.BaseRequestHandler):
    server: Network
    vhost = ""
    has_read = False
    should_stall = False
    is_stalled = False
    loses_publishes = False

    def handle(self) -> None:
        if not self.server.is_up:
            return
        self.server.relays.add(self)
        # Either end can be killed.
        with suppress(ConnectionError), socket.create_connection(("127.0.0.1", self.server.broker_port)) as broker:
            self._forward(broker)
        self.server.relays.discard(self)

    def _forward(self, broker: socket.socket) -> None:
        with selectors.DefaultSelector() as selector:
            for end in (self.request, broker):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                selector.register(end, selectors.EVENT_READ)
            while True:
                for ready, _ in selector.select():
                    if not (data := ready.fileobj.recv(65536)):
                        return
                    if ready.fileobj is self.request:
                        self._send_to_broker(broker, data)
                    elif not self.is_stalled:
                        self.request.sendall(data)

    def _send_to_broker(self, broker: socket.socket, data: bytes) -> None:
        if not self.vhost and (arguments := data.partition(_OPEN)[2]):
            self.vhost = arguments[1 : 1 + arguments[0]].decode()
        if not self.vhost and (found := _AMQP10_VHOST.search(data)):
            self.vhost = data[found.start() + 2 :][: found[1][0]].decode().removeprefix("vhost:")
        if not self.has_read and _READ.search(data):
            with self.server.read_locks[self.vhost]:
                self.has_read = True
        if self.should_stall and b"x-warren-replay" in data:
            self.is_stalled = True
        if hold := self.server.holds.get(self.vhost):
            hold.forward(broker, data)
        elif not (self.is_stalled and self.loses_publishes):
            broker.sendall(data)
