"""Declares the demo shop's topology, and runs its publishers and consumers.

They reconnect automatically after a broker restart or outage. Usage: `python -m dashboard.demo.shop FOLDER`.
"""

import random
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path

import pika
import requests
from pika.adapters.utils.connection_workflow import AMQPConnectorException

from brokers.core import clock
from dashboard.demo import captures, payouts, traffic
from dashboard.demo.local_rabbitmq import LocalBroker, is_broker_responding, load_broker
from dashboard.demo.topology import SHOP, TENANTS, connect, declare_shop_topology, derive_password
from dashboard.demo.traffic import ShopClient, build_consumer

OPEN_FILE = "shop-open"

PARTS = (
    ShopClient("storefront-1", "storefront", SHOP, traffic.publish_orders),
    ShopClient("clickstream-1", "clickstream", SHOP, traffic.publish_clickstream),
    ShopClient("fulfilment-1", "warehouse", SHOP, build_consumer("orders.fulfilment", seconds=0.05)),
    ShopClient("fulfilment-2", "warehouse", SHOP, build_consumer("orders.fulfilment", seconds=0.08)),
    ShopClient("invoice-1", "warehouse", SHOP, build_consumer("orders.invoice", seconds=0.03, rejects=0.004)),
    ShopClient("notify-1", "warehouse", SHOP, build_consumer("orders.notify", prefetch=100)),
    # The slow consumer: it processes a supplier's file three times slower than the file arrives.
    ShopClient("import-1", "warehouse", SHOP, build_consumer("orders.import", seconds=0.19, prefetch=50, rejects=0.01)),
    ShopClient("audit-1", "warehouse", SHOP, build_consumer("orders.audit", prefetch=200, stream=True)),
    ShopClient("refund-1", "capture-worker", SHOP, build_consumer("payments.refund", seconds=0.1, rejects=0.1)),
    # This consumer rejects about one message in twelve.
    ShopClient("webhook-1", "capture-worker", SHOP, build_consumer("payments.webhook", seconds=0.02, rejects=0.08)),
    ShopClient("marketplace-1", "storefront", SHOP, payouts.publish_payouts),
    # This consumer produces dead letters that are worth replaying.
    ShopClient("payout-1", "payout-worker", SHOP, payouts.process_payouts),
    *(ShopClient(f"{tenant}-app", "tenants", tenant, traffic.publish_tenant_events) for tenant in TENANTS),
    *(ShopClient(f"{tenant}-emails", "tenants", tenant, build_consumer("emails", seconds=0.05)) for tenant in TENANTS),
    *(ShopClient(f"{tenant}-exports", "tenants", tenant, build_consumer("exports", seconds=0.3)) for tenant in TENANTS),
    # tenant-birch has no webhook consumer, so its webhooks pile up.
    *(
        ShopClient(f"{tenant}-webhooks", "tenants", tenant, build_consumer("webhooks"))
        for tenant in TENANTS
        if "birch" not in tenant
    ),
)
# The names of the clients that are currently connected.
_connected: set[str] = set()
_AWAY = (pika.exceptions.AMQPError, AMQPConnectorException, OSError, requests.RequestException)


def run(folder: Path) -> int:
    """Generate traffic until SIGTERM or SIGINT."""
    over = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: over.set())
    open_file = folder / OPEN_FILE
    open_file.unlink(missing_ok=True)
    broker = _declare_topology_when_ready(folder, over)
    if broker is None:
        return 0
    open_file.touch()
    parts = (*PARTS, *captures.build_payment_consumers(folder))
    _print_line(f"The demo shop is running with {len(parts)} publishers and consumers.")
    threads = [
        threading.Thread(target=_run_client, args=(broker, part, index, over), name=part.name, daemon=True)
        for index, part in enumerate(parts)
    ]
    for thread in threads:
        thread.start()
    connected = True
    while not over.wait(1):
        if connected != bool(_connected):
            connected = bool(_connected)
            if connected:
                _print_line("The demo shop reconnected.")
            else:
                _print_line("The demo shop lost its RabbitMQ connection. Reconnecting.")
        if not connected and _has_lost_topology(broker):
            _declare_topology_when_ready(folder, over)
    # Give the clients a moment to close their connections cleanly.
    end = clock.monotonic() + 1.5
    for thread in threads:
        thread.join(max(0.0, end - clock.monotonic()))
    return 0


def _has_lost_topology(broker: LocalBroker) -> bool:
    """Return whether the broker is running without the shop's vhost, as it does in a replaced container."""
    try:
        connect(broker, SHOP, broker.username, broker.password, "declare").close()
    except _AWAY as error:
        return f"vhost {SHOP} not found" in repr(error)
    return False


def _declare_topology_when_ready(folder: Path, over: threading.Event) -> LocalBroker | None:
    """Return the broker, or None if the stop event `over` is set before the broker is ready."""
    patient_until = None
    while not over.is_set():
        if is_broker_responding(broker := load_broker(folder)):
            # Right after RabbitMQ starts, some of its queues may not be available yet.
            patient_until = patient_until or clock.monotonic() + 8
            try:
                declare_shop_topology(broker)
                # The backlog of an interrupted incident would keep its alert firing into the next one.
                with connect(broker, SHOP, broker.username, broker.password, "declare") as connection:
                    connection.channel().queue_purge(captures.QUEUE)
            except _AWAY as error:
                if clock.monotonic() > patient_until:
                    patient_until = clock.monotonic() + 30
                    _print_line(f"Could not declare the demo shop's topology yet: {error!r}")
            else:
                return broker
        over.wait(0.5)
    return None


def _run_client(broker: LocalBroker, part: ShopClient, index: int, over: threading.Event) -> None:
    # Seeded, so that every demo has the same customers.
    chance = random.Random(index)  # noqa: S311 - no secret hangs on it
    while not over.is_set():
        try:
            connection = connect(
                broker, part.vhost, part.user, derive_password(broker, part.user), part.name, part.properties()
            )
        except _AWAY:
            over.wait(1 + chance.random())
            continue
        _connected.add(part.name)
        try:
            part.play(connection, chance, over)
        except _AWAY:
            over.wait(1 + chance.random())
        finally:
            _connected.discard(part.name)
            with suppress(*_AWAY):
                connection.close()


def _print_line(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(run(Path(sys.argv[1])))
