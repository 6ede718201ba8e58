"""Checks for changes to a broker's users and permissions after each definitions refresh.

The check is skipped if the last one was too recent, to keep the load on the broker low.
"""

from __future__ import annotations

import logging
from typing import Any, Final

from django.db import DatabaseError

from brokers import clock
from brokers.access import history
from brokers.access.definitions import build_admin_tag_required_error
from brokers.access.models import AccessSeen
from brokers.access.state import fetch_records
from brokers.clock import DAY_MS
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, UnauthorizedError
from brokers.rabbitmq.management import Management
from brokers.registry.connections import get_management_user_client
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

_EVERY_MS: Final = 60_000
# Wait longer after the broker denies access, since an administrator has to fix that.
_REFUSED_MS: Final = 600_000
# The fraction of time that may be spent fetching.
_SHARE: Final = 0.002


def detect_access_changes(broker_id: int, **_: Any) -> None:
    """Fetch the broker's users and permissions if a check is due, and record any changes."""
    broker = Broker.objects.filter(pk=broker_id, paused=False).first()
    if broker is None or not _claim_access_check_if_due(broker):
        return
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
    except DatabaseError as error:
        logger.warning("Broker %s: could not store access changes: %s", broker_id, error)
        return
    AccessSeen.objects.filter(broker=broker).update(due_ms=clock.now_ms() + wait_ms, problem=problem)


def _require_administrator(broker: Broker) -> None:
    """Raise ForbiddenError if the management user lacks the administrator tag.

    Checking first avoids denied requests, each of which RabbitMQ would log.
    """
    client = get_management_user_client(broker)
    user = Management(client.endpoint, client=client).whoami()
    if "administrator" not in user.tag_set:
        raise build_admin_tag_required_error(broker, user.name)


def _claim_access_check_if_due(broker: Broker) -> bool:
    """Return whether it is time to check the broker for changed users and permissions.

    If it is, the next check is scheduled in the same atomic update, so that only one process gets True.
    """
    now = clock.now_ms()
    AccessSeen.objects.get_or_create(broker=broker)
    rows = AccessSeen.objects.filter(broker=broker)
    # A due time this far ahead was written before the clock was set back.
    taken = rows.filter(due_ms__lte=now) | rows.filter(due_ms__gt=now + DAY_MS)
    return bool(taken.update(due_ms=now + _EVERY_MS))
