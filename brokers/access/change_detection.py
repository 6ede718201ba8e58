"""Reads who may do what after each reading of definitions, seldom enough to cost next to nothing."""

from __future__ import annotations

import logging
import time
from typing import Any, Final

from django.db import DatabaseError

from brokers import leases
from brokers.access import history
from brokers.access.definitions import no_administrator
from brokers.access.models import AccessSeen
from brokers.access.state import records_now
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, UnauthorisedError
from brokers.rabbitmq.management import Management
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

_EVERY_MS: Final = 60_000
# Where the broker refuses, somebody has to do something first.
_REFUSED_MS: Final = 600_000
# A reading may take this part of the time until the next one.
_SHARE: Final = 0.002


def follow(broker_id: int, **_: Any) -> None:
    """Read a broker's access where that is due, and write down what changed. Called after definitions were read."""
    broker = Broker.objects.filter(pk=broker_id, paused=False).first()
    if broker is None or not _due(broker):
        return
    began_ms, began = leases.now_ms(), time.monotonic()
    wait_ms, problem = _EVERY_MS, ""
    try:
        _check_administrator(broker)
        records = records_now(broker)
        wait_ms = max(_EVERY_MS, int((time.monotonic() - began) * 1000 / _SHARE))
        history.record(broker, records, began_ms=began_ms)
    except (ForbiddenError, UnauthorisedError) as error:
        wait_ms, problem = _REFUSED_MS, f"{error.sentence} {error.remedy}".strip()
    except BrokerError as error:
        problem = error.sentence
    except DatabaseError as error:
        logger.warning("Broker %s: could not store access changes: %s", broker_id, error)
        return
    AccessSeen.objects.filter(broker=broker).update(due_ms=leases.now_ms() + wait_ms, problem=problem)


def _check_administrator(broker: Broker) -> None:
    """Raise ForbiddenError where the broker would refuse: it writes each refusal into its log."""
    client = acting_client(broker)
    user = Management(client.endpoint, client=client).whoami()
    if "administrator" not in user.tag_set:
        raise no_administrator(broker, user.name)


def _due(broker: Broker) -> bool:
    """Tell whether a reading is due, and let nobody else begin it meanwhile."""
    now = leases.now_ms()
    AccessSeen.objects.get_or_create(broker=broker)
    rows = AccessSeen.objects.filter(broker=broker)
    # A time further off than any can be was written before the clock was set back.
    taken = rows.filter(due_ms__lte=now) | rows.filter(due_ms__gt=now + 24 * 3_600_000)
    return bool(taken.update(due_ms=now + _EVERY_MS))
