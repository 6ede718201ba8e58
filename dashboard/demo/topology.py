"""Declares the demo shop's vhosts, users, policies, exchanges and queues.

Declaring is idempotent, and happens at every start.
"""

import hashlib
import hmac
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

import pika
import requests

from brokers.access.usage.queue_limits import build_queue_arguments
from brokers.core.clock import DAY_MS, HOUR_MS
from dashboard.demo.local_rabbitmq import LocalBroker

SHOP = "shop"
TENANTS = ("tenant-acme", "tenant-birch", "tenant-cedar")
CAPTURE_POLICY = "payments-quorum"
COLLECTED_QUEUE = "payments.capture.dlq"
EVENT_QUEUE = "warren.usage.demo"
WATCHER = "warren-watch"
# The management user. It reads and moves messages for replays, declares queues, and edits permissions.
ACTOR = "warren-act"
# Limit dead letters by age and count, so that an unattended demo doesn't fill the disk.
_MESSAGES = {"x-max-length": 5000, "x-message-ttl": DAY_MS}


@dataclass(frozen=True, slots=True)
class Queue:
    """A queue to declare. `routes` lists its bindings as (exchange, routing key) pairs."""

    name: str
    routes: tuple[tuple[str, str], ...] = ()
    arguments: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ShopUser:
    """A RabbitMQ user of the demo shop, with its configure, write and read permissions for each vhost."""

    name: str
    rights: dict[str, tuple[str, str, str]]
    tags: str = ""


def _build_dead_letter_arguments(key: str) -> dict[str, Any]:
    return {"x-dead-letter-exchange": "dead-letters", "x-dead-letter-routing-key": key}


def _build_retry_queue(seconds: int) -> Queue:
    """Return a retry queue whose messages go back to payments.capture after `seconds`."""
    back = {"x-dead-letter-exchange": "payments", "x-dead-letter-routing-key": "capture.retried"}
    return Queue(
        f"payments.retry.{seconds}s", (("payments.retry", f"{seconds}s"),), {"x-message-ttl": seconds * 1000, **back}
    )


SHOP_EXCHANGES = {"orders": "topic", "payments": "topic", "payments.retry": "direct", "dead-letters": "direct"}
SHOP_QUEUES = (
    Queue(
        "orders.fulfilment",
        (("orders", "order.*.paid"),),
        {"x-queue-type": "quorum", "x-delivery-limit": 5, **_build_dead_letter_arguments("orders")},
    ),
    Queue(
        "orders.invoice",
        (("orders", "order.*.paid"), ("orders", "order.*.cancelled")),
        _build_dead_letter_arguments("orders"),
    ),
    Queue("orders.notify", (("orders", "order.#"),)),
    Queue("orders.import", (("orders", "import.#"),), _build_dead_letter_arguments("orders")),
    # This queue has no consumer, to show what a forgotten queue looks like.
    Queue("orders.export", (("orders", "order.eu.#"),), {"x-max-length": 2500}),
    Queue(
        "orders.audit",
        (("orders", "#"), ("payments", "#")),
        {"x-queue-type": "stream", "x-max-length-bytes": 50_000_000, "x-stream-max-segment-size-bytes": 5_000_000},
    ),
    Queue(
        "payments.capture",
        (("payments", "capture.#"),),
        {"x-queue-type": "quorum", **_build_dead_letter_arguments("capture")},
    ),
    Queue(
        "payments.refund",
        (("payments", "refund.#"),),
        {"x-queue-type": "quorum", **_build_dead_letter_arguments("refund")},
    ),
    Queue("payments.webhook", (("payments", "webhook.#"),), _build_dead_letter_arguments("webhook")),
    Queue("payments.payout", (("payments", "payout.#"),), _build_dead_letter_arguments("payout")),
    _build_retry_queue(5),
    _build_retry_queue(30),
    Queue("orders.dlq", (("dead-letters", "orders"),), _MESSAGES),
    Queue(
        COLLECTED_QUEUE,
        (("dead-letters", "capture"), ("dead-letters", "refund")),
        {"x-queue-type": "quorum", **_MESSAGES},
    ),
    Queue("payments.webhook.dlq", (("dead-letters", "webhook"),), _MESSAGES),
    Queue("payments.payout.dlq", (("dead-letters", "payout"),), _MESSAGES),
)
TENANT_EXCHANGES = {"events": "topic"}
TENANT_QUEUES = (
    Queue("emails", (("events", "user.#"),)),
    Queue("webhooks", (("events", "#"),)),
    Queue("exports", (("events", "export.#"),), {"x-queue-type": "quorum"}),
)
PEOPLE = (
    ShopUser("storefront", {SHOP: ("^$", "^(orders|payments)$", "^$")}),
    ShopUser("warehouse", {SHOP: ("^$", "^$", "^orders[.]")}),
    ShopUser("capture-worker", {SHOP: ("^$", "^(payments[.]retry|dead-letters)$", "^payments[.]")}),
    ShopUser("payout-worker", {SHOP: ("^$", "^payments$", "^payments[.]payout$")}),
    ShopUser("clickstream", {SHOP: ("^$", "^orders$", "^$")}),
    ShopUser("tenants", dict.fromkeys(TENANTS, ("^$", "^events$", "^(emails|webhooks|exports)$"))),
    # The monitoring user needs only empty permissions in each vhost to read its metrics.
    ShopUser(WATCHER, dict.fromkeys(("/", SHOP, *TENANTS), ("", "", "")), tags="monitoring"),
    ShopUser(ACTOR, dict.fromkeys(("/", SHOP, *TENANTS), (".*", ".*", ".*")), tags="administrator"),
    # These users demonstrate permission findings: each grants more or less access than it appears to.
    ShopUser("reports", {SHOP: ("", "", "orders")}),
    ShopUser("stock-import", {SHOP: ("^$", "orders*", "^$")}),
    ShopUser("mailer", {SHOP: ("^$", "^$", "^orders[.]notify|payments[.]webhook$")}),
    ShopUser("former-partner", {}),
)


def derive_password(broker: LocalBroker, name: str) -> str:
    """Derive a shop user's password from the administrator's, so that it doesn't have to be stored."""
    return hmac.new(broker.password.encode(), name.encode(), hashlib.sha256).hexdigest()[:24]


def declare_shop_topology(broker: LocalBroker) -> None:
    """Raises requests.RequestException or pika.exceptions.AMQPError if the broker is unavailable."""
    with requests.Session() as session:
        session.trust_env = False
        session.auth = (broker.username, broker.password)
        _declare_event_queue(broker, session)
        _declare_vhosts_and_users(broker, session)
        for tenant in TENANTS:
            policy = {
                "pattern": "^(emails|webhooks)$",
                "apply-to": "queues",
                "definition": {"max-length": 4000, "message-ttl": HOUR_MS},
            }
            _put_to_management_api(session, broker, f"policies/{quote(tenant, safe='')}/tenant-limits", policy)
        policy = {
            "pattern": "^payments[.](capture|refund)$",
            "apply-to": "queues",
            "definition": {"delivery-limit": 20},
        }
        _put_to_management_api(session, broker, f"policies/{SHOP}/{CAPTURE_POLICY}", policy)
    _declare_objects(broker, SHOP, SHOP_EXCHANGES, SHOP_QUEUES)
    for tenant in TENANTS:
        _declare_objects(broker, tenant, TENANT_EXCHANGES, TENANT_QUEUES)


def _declare_event_queue(broker: LocalBroker, session: requests.Session) -> None:
    """The queue must exist before the shop's clients connect, or their connection events would be lost."""
    if session.get(f"{broker.management}/api/exchanges/%2F/amq.rabbitmq.event", timeout=15).ok:
        with connect(broker, "/", broker.username, broker.password, "declare") as connection:
            channel = connection.channel()
            channel.queue_declare(EVENT_QUEUE, durable=True, arguments=build_queue_arguments())
            for key in ("connection.*", "channel.*", "consumer.*"):
                channel.queue_bind(EVENT_QUEUE, "amq.rabbitmq.event", key)


def _declare_vhosts_and_users(broker: LocalBroker, session: requests.Session) -> None:
    for vhost in (SHOP, *TENANTS):
        # Watch live needs tracing. This broker is the demo's own, and has no AMQP 1.0 clients.
        settings = {"description": f"Demo: {vhost}", "tracing": True}
        _put_to_management_api(session, broker, f"vhosts/{quote(vhost, safe='')}", settings)
        _set_permissions(session, broker, vhost, broker.username, (".*", ".*", ".*"))
    for person in PEOPLE:
        _put_to_management_api(
            session,
            broker,
            f"users/{person.name}",
            {"password": derive_password(broker, person.name), "tags": person.tags},
        )
        for vhost, rights in person.rights.items():
            _set_permissions(session, broker, vhost, person.name, rights)


def _set_permissions(
    session: requests.Session, broker: LocalBroker, vhost: str, user: str, rights: tuple[str, str, str]
) -> None:
    row = dict(zip(("configure", "write", "read"), rights, strict=True))
    _put_to_management_api(session, broker, f"permissions/{quote(vhost, safe='')}/{user}", row)


def _put_to_management_api(session: requests.Session, broker: LocalBroker, path: str, body: dict[str, Any]) -> None:
    session.put(f"{broker.management}/api/{path}", json=body, timeout=15).raise_for_status()


def _declare_objects(broker: LocalBroker, vhost: str, exchanges: dict[str, str], queues: tuple[Queue, ...]) -> None:
    connection = connect(broker, vhost, broker.username, broker.password, "declare")
    try:
        channel = connection.channel()
        for name, kind in exchanges.items():
            channel.exchange_declare(name, kind, durable=True)
        for queue in queues:
            try:
                channel.queue_declare(queue.name, durable=True, arguments=queue.arguments)
            except pika.exceptions.ChannelClosedByBroker as error:
                if error.reply_code != pika.spec.PRECONDITION_FAILED:
                    raise
                # The queue was declared with other arguments. Keep it and its messages.
                channel = connection.channel()
            for exchange, key in queue.routes:
                channel.queue_bind(queue.name, exchange, key)
    finally:
        connection.close()


def connect(
    broker: LocalBroker, vhost: str, user: str, password: str, name: str, properties: dict[str, str] | None = None
) -> pika.BlockingConnection:
    """Open an AMQP connection with `name` as its client-provided connection name."""
    return pika.BlockingConnection(
        pika.ConnectionParameters(
            host=broker.host,
            port=broker.amqp_port,
            virtual_host=vhost,
            credentials=pika.PlainCredentials(user, password),
            heartbeat=30,
            blocked_connection_timeout=60,
            client_properties={"connection_name": name, "product": "Warren demo shop", **(properties or {})},
        )
    )
