"""The applications by RabbitMQ user: how to run them, what they must complete, and which queues they own."""

import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from tests.apps.catalog import APPS, expect_calls

PERMISSIONS = ("configure", "write", "read")
_UUID = "[0-9a-f-]{36}"
# These names don't show which Celery application declared the queue.
_CELERY_CONTROL = rf"celeryev\.{_UUID}|{_UUID}\.reply\.celery\.pidbox"


@dataclass(frozen=True)
class Application:
    """One user's programs. The program `venv:NAME` is a Python with the packages of clients/requirements-NAME.txt.

    - `queues`: a regex for the queues that it owns.
    - `healthy`, `failing`: the lines that it must write to its `calls` file without and with errors.
    - `failed_messages`: how many messages its errors must at least leave in a queue.
    - `objects`: `APP_OBJECTS`, for the applications that send five orders when they start.
    """

    commands: Sequence[tuple[str, ...]]
    queues: str
    healthy: Sequence[str]
    failing: Sequence[str] = ()
    failed_messages: Mapping[str, int] = field(default_factory=dict)
    objects: str = ""
    permissions: tuple[str, str, str] = (".*", ".*", ".*")


def _build_shop(library: str, objects: str, queues: str, dead_letter_queue: str) -> Application:
    app = APPS[library]
    healthy, failing = list(expect_calls(0, 1).elements()), list(expect_calls(app.attempts, 0).elements())
    return Application(app.commands, queues, healthy, failing, {dead_letter_queue: 5}, objects)


def _client(module: str, *arguments: str, python: str = sys.executable) -> list[tuple[str, ...]]:
    return [(python, "-m", f"tests.apps.permissions.clients.{module}", *arguments)]


APPLICATIONS = {
    "celery-shop": _build_shop(
        "celery", "orders shipping billing", f"(shipping|billing).*|{_CELERY_CONTROL}", "shipping.dlq"
    ),
    "dramatiq": _build_shop("dramatiq", "unused thumbnails emails", "(thumbnails|emails).*", "thumbnails.XQ"),
    "rascal": _build_shop("rascal", "returns pickups refunds", "pickups.*|refunds", "pickups.dlq"),
    "symfony": _build_shop(
        "symfony", "bookings tickets receipts", "tickets|receipts|failed|delay_bookings_.*", "failed"
    ),
    "celery-worker": Application(
        _client("celery_rpc", "worker"),
        f"celery|reminders|failures|celery@.*|{_CELERY_CONTROL}",
        ["called"],
        ["retried", "reported failure"],
    ),
    "celery-caller": Application(
        _client("celery_rpc", "caller"),
        rf"{_UUID}(\.reply\.celery\.pidbox)?",
        ["pinged", "received int"],
        ["received ValueError"],
    ),
    "nameko": Application(
        _client("nameko_services", python="venv:nameko"),
        r"rpc-stock|rpc\.reply-cart-.*|evt-stock-.*",
        ["reserved", "received event"],
        ["dispatched failure"],
    ),
    "oslo": Application(
        _client("oslo_service", python="venv:oslo"),
        r"compute.*|notifications\..*|reply_.*",
        ["booted", "synced", "notified"],
        ["reported failure"],
        {"notifications.error": 1},
    ),
    "web": Application(_client("pika_programs", "web"), r"outbox|invoices\.delay", ["published"]),
    "invoicer": Application(_client("pika_programs", "invoicer"), "invoices.*|inbox", ["invoiced"], ["retried"]),
    "batch": Application(_client("pika_programs", "batch"), r"ledger\.batch", ["fetched"]),
    "scaler": Application(_client("pika_programs", "scaler"), "work", ["checked"], permissions=("^$", "^$", "^work$")),
    "feeder": Application(
        _client("pika_programs", "feeder"), "work", ["published"], permissions=("^$", r"^amq\.default$", "^work$")
    ),
}
