"""How to run each application, and what its failures and replays must look like."""

import sys
from collections import Counter
from typing import NamedTuple


class App(NamedTuple):
    commands: list[tuple[str, ...]]
    dead_letter_queue: str
    attempts: int
    groups: dict[str, int]
    # The exchange and routing key of a replayed message, or None if the library hides them from the application.
    route: tuple[str, str] | None
    queue: str = "shipping"
    other_queue: str = "billing"
    retry_queues: tuple[str, ...] = ()
    group_page_text: str = "shipping"
    # Both subscribers fit what the library records, so the user must name the queue.
    is_ambiguous: bool = False
    # The dead-letter queue of a pipeline's first step, and whether the broker retries its messages.
    upstream_queue: str = ""
    retries_upstream: bool = False


def _run_spring(profiles: str, *options: str) -> list[tuple[str, ...]]:
    return [("spring", f"--spring.profiles.active={profiles}", *options)]


_REPLAY_EXCHANGE = "warren.replay.shipping"
_OWN_KEYS = "--billing-key=order.paid"
_SYMFONY = App(
    [("php", "tests/apps/symfony_app.php")],
    "failed",
    4,
    {"LogicException: No label": 3, "RuntimeException: No carrier for order …": 2},
    # Symfony's own retries replace the route.
    ("", "shipping"),
    retry_queues=("delay_orders_shipping_1000_retry",),
    group_page_text="symfony_app.php",
)
_REJECT = App(
    _run_spring("reject", _OWN_KEYS), "shipping.dlq", 4, {"Rejected by a consumer": 5}, ("orders", "order.created")
)
_REPUBLISH = App(
    _run_spring("republish", _OWN_KEYS),
    "error.order.created",
    4,
    {"No label": 3, "No carrier for order …": 2},
    ("orders", "order.created"),
    group_page_text="order.created",
)
_PIPELINE = App(
    _run_spring("pipeline"),
    "orders.shipping.dlq",
    3,
    {"UnsupportedOperationException: No label": 3, "IllegalStateException: No carrier for order …": 2},
    ("warren.replay.orders.shipping", "orders"),
    queue="orders.shipping",
    other_queue="orders.billing",
    group_page_text="Shop.java",
    upstream_queue="carts.checkout.dlq",
)
_WATERMILL = App(
    [("watermill", "queue")],
    "poison",
    3,
    {"no label": 3, "no carrier for order …": 2},
    ("", "shipping"),
    group_page_text="no label",
)

APPS = {
    "bunny": App(
        [("ruby", "tests/apps/bunny_app.rb")],
        "shipping.dlq",
        1,
        {"Rejected by a consumer": 5},
        (_REPLAY_EXCHANGE, "order.created"),
    ),
    "celery": App(
        [(sys.executable, "-m", "tests.apps.celery_app", name) for name in ("shipping", "billing")],
        "shipping.dlq",
        4,
        {"Rejected by a consumer": 5},
        # The application's own retries replace the route.
        ("", "shipping"),
        group_page_text="shop.process",
    ),
    "dramatiq": App(
        [(sys.executable, "-m", "tests.apps.dramatiq_app")],
        "shipping.XQ",
        3,
        {"ValidationError: … validation error for Parcel": 3, "CustomerError: Customer … not found": 2},
        None,
        retry_queues=("shipping.DQ",),
        group_page_text="in handle",
    ),
    "rascal": App(
        [("node", "tests/apps/rascal/app.js")],
        "shipping.dlq",
        3,
        {"invalid sku": 3, "db timeout": 2},
        # Rascal restores the route from its own header.
        ("orders", "order.created"),
    ),
    "symfony": _SYMFONY,
    "symfony-json": _SYMFONY._replace(commands=[("php", "tests/apps/symfony_app.php", "json")]),
    "spring-reject": _REJECT,
    "spring-reject-fanout": _REJECT._replace(commands=_run_spring("reject"), route=(_REPLAY_EXCHANGE, "order.created")),
    "spring-republish": _REPUBLISH,
    "spring-republish-fanout": _REPUBLISH._replace(
        commands=_run_spring("republish"), route=(_REPLAY_EXCHANGE, "order.created"), is_ambiguous=True
    ),
    "stream": _PIPELINE,
    "stream-broker-retries": _PIPELINE._replace(commands=_run_spring("pipeline,broker-retries"), retries_upstream=True),
    "stream-shared-dlq": _PIPELINE._replace(
        commands=_run_spring("pipeline,shared-dlq"), dead_letter_queue="shop.dlq", upstream_queue="shop.dlq"
    ),
    "watermill-queue": _WATERMILL,
    "watermill-topic": _WATERMILL._replace(commands=[("watermill", "topic")], route=("orders", "order.created")),
    "watermill-pubsub": _WATERMILL._replace(
        commands=[("watermill", "pubsub")], route=(_REPLAY_EXCHANGE, ""), is_ambiguous=True
    ),
}


def expect_calls(failed: int, handled: int) -> Counter[str]:
    counts = {"billing handled": 1, "shipping failed": failed, "shipping handled": handled}
    return Counter({f"{call} {order}": count for call, count in counts.items() for order in range(5)})
