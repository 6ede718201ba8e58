"""Checks for changes to a broker's users and permissions after each definitions refresh.

The check is skipped if the last one was too recent, to keep the load on the broker low.
"""

from functools import partial
from typing import Any, Final

from brokers.access import history
from brokers.access.definitions import build_admin_tag_required_error
from brokers.access.models import AccessSeen
from brokers.access.state import fetch_records
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.jobs.periodic.parts import run_part
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, UnauthorizedError
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker

_EVERY_MS: Final = 60_000
# Wait longer after the broker denies access, since an administrator has to fix that.
_REFUSED_MS: Final = 600_000
# The fraction of time that may be spent fetching.
_SHARE: Final = 0.002


def detect_access_changes(broker_id: int, **_: Any) -> None:
    """Fetch the broker's users and permissions if a check is due, and record any changes."""
    broker = Broker.objects.filter(pk=broker_id, paused=False).first()
    if broker is not None and _is_check_due(broker):
        run_part(
            "Access change check", broker_id, partial(_check_access, broker), default=None, limit_s=300, lease=True
        )


def _check_access(broker: Broker) -> None:
    AccessSeen.objects.filter(broker=broker).update(due_ms=clock.now_ms() + _EVERY_MS)
    began_ms, began = clock.now_ms(), clock.monotonic()
    wait_ms, problem = _EVERY_MS, ""
    try:
        _require_administrator(broker)
        records = fetch_records(broker)
        wait_ms = max(_EVERY_MS, int((clock.monotonic() - began) * 1000 / _SHARE))
        history.record_access_changes(broker, records, began_ms=began_ms)
    except (ForbiddenError, UnauthorizedError) as error:
        wait_ms, problem = _REFUSED_MS, f"{error.detail} {error.remedy}".strip()
    except BrokerError as error:
        problem = error.detail
    AccessSeen.objects.filter(broker=broker).update(due_ms=clock.now_ms() + wait_ms, problem=problem)


def _require_administrator(broker: Broker) -> None:
    """Raise ForbiddenError without the administrator tag. This avoids denied requests, which RabbitMQ would log."""
    user = get_api_as_management_user(broker).whoami()
    if "administrator" not in user.tag_set:
        raise build_admin_tag_required_error(broker, user.name)


def _is_check_due(broker: Broker) -> bool:
    wait_ms = AccessSeen.objects.get_or_create(broker=broker)[0].due_ms - clock.now_ms()
    # A due time more than a day ahead was written before the clock was set back.
    return not 0 < wait_ms <= DAY_MS
