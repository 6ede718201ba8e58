"""Two Nameko services. `cart` calls `stock`, and dispatches an event of its own only if the call fails."""

import eventlet

eventlet.monkey_patch()

# ruff: noqa: E402
import logging

from nameko.events import BROADCAST, EventDispatcher, event_handler
from nameko.exceptions import RemoteError
from nameko.rpc import RpcProxy, rpc
from nameko.runners import ServiceRunner
from nameko.timer import timer

from tests.apps.permissions.clients.environment import URL, record, should_fail


class Stock:
    name = "stock"
    dispatch = EventDispatcher()

    @rpc
    def reserve(self, fails: bool) -> None:
        if fails:
            raise ValueError("bad")
        self.dispatch("reserved", 1)


class Cart:
    name = "cart"
    stock = RpcProxy("stock")
    dispatch = EventDispatcher()

    @timer(1)
    def check_out(self) -> None:
        try:
            self.stock.reserve(should_fail())
            record("reserved")
        except RemoteError:
            self.dispatch("checkout_failed", 1)
            record("dispatched failure")

    @event_handler("stock", "reserved", handler_type=BROADCAST, reliable_delivery=False)
    def handle_reservation(self, payload: int) -> None:
        record("received event")


if __name__ == "__main__":
    logging.basicConfig(level=logging.WARNING)
    runner = ServiceRunner({"AMQP_URI": URL})
    runner.add_service(Stock)
    runner.add_service(Cart)
    runner.start()
    runner.wait()
