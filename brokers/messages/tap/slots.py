"""Limits the number of taps on a broker across all of Warren's processes, and cleans up after interrupted taps.

Since RabbitMQ uses Khepri, a failed node's exclusive queues stay until the node returns, and every message that is
routed to one is nacked. Nobody can unbind or delete such a queue. A tap therefore binds through its own exchange, which
any node can delete. Its slot names that exchange until it is known to be gone.
"""

from __future__ import annotations

import logging
from http import HTTPStatus
from typing import Final

from django.db.models import Q

from brokers.core import clock
from brokers.core.leases import Lease, acquire_lease
from brokers.messages.errors import TapError
from brokers.messages.models import TapSlot
from brokers.messages.tap.due_check import LEASE_MS, get_abandoned_slots
from brokers.messages.tap.source import get_vhost_api
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, NotFoundError, NoVhostPermissionsError
from brokers.rabbitmq.management.urls import build_api_url
from brokers.rabbitmq.own_queues import TAP_CONNECTION_NAME
from brokers.registry.connections import POLL_LIMITS, get_amqp_address, get_management_user_client
from brokers.registry.models import Broker

MAX_TAPS: Final = 3
_RETRY_S: Final = 0.5

logger = logging.getLogger(__name__)


def acquire_slot(broker: Broker, vhost: str, exchange: str) -> Lease:
    """Raises TapError if all slots are in use."""
    clean_up_abandoned_taps(broker.pk)
    for number in range(MAX_TAPS):
        row = TapSlot.objects.filter(pk=TapSlot.objects.get_or_create(broker=broker, number=number)[0].pk)
        if lease := acquire_lease(
            row, LEASE_MS, where=Q(exchange=""), vhost=vhost, exchange=exchange, release_requests=0
        ):
            return lease
    raise TapError(f"{broker.name} already has {MAX_TAPS} taps, which is the limit. The audit log shows who has them.")


def release_slot(slot: Lease) -> None:
    slot.release(exchange="", ended_ms=clock.now_ms())


def list_tapped_vhosts(broker_id: int, since_ms: int) -> set[str]:
    """Return the vhosts that have a tap, or had one after a time."""
    slots = TapSlot.objects.filter(Q(claimed_until_ms__gt=since_ms) | Q(ended_ms__gt=since_ms), broker_id=broker_id)
    return set(slots.values_list("vhost", flat=True))


def remove_exchange(broker: Broker, vhost: str, exchange: str, *, retry_s: float = 0) -> bool:
    """Delete a tap's exchange through any reachable node, and return False to be called again later."""
    deadline = clock.monotonic() + retry_s
    while True:
        try:
            _delete_exchange(broker, vhost, exchange)
        except NotFoundError:
            return True
        except (ForbiddenError, NoVhostPermissionsError) as error:
            # Retrying would block the slot forever. Unless its node is down, the exchange went with its queue.
            logger.warning("Could not check that %s is gone from %s: %s", exchange, broker.name, error.detail)
            return True
        except BrokerError as error:
            if clock.monotonic() >= deadline:
                logger.warning("Could not delete the exchange %s on %s: %s", exchange, broker.name, error.detail)
                return False
        else:
            return True
        clock.sleep(_RETRY_S)
        # A poll may have switched to another node's management URL.
        broker = Broker.objects.filter(pk=broker.pk).first() or broker


def clean_up_abandoned_taps(broker_id: int) -> None:
    """After a failure, the lease delays the next attempt."""
    for row in get_abandoned_slots(clock.now_ms()).filter(broker_id=broker_id).select_related("broker"):
        slot = acquire_lease(TapSlot.objects.filter(pk=row.pk), LEASE_MS, where=Q(exchange=row.exchange))
        if slot and remove_exchange(row.broker, row.vhost, row.exchange):
            release_slot(slot)


def _delete_exchange(broker: Broker, vhost: str, exchange: str) -> None:
    """Raises NotFoundError if the exchange or its vhost is already gone."""
    client = get_management_user_client(broker)
    url = build_api_url(client.endpoint, ["exchanges", vhost, exchange])
    response = client.request("DELETE", url, limits=POLL_LIMITS)
    if response.status == HTTPStatus.NO_CONTENT:
        return
    # A 404 can also mean a missing permission, and the management user may have no access to the API.
    get_vhost_api(broker, vhost).fetch_exchange(vhost, exchange)
    with connect(get_amqp_address(broker, vhost), TAP_CONNECTION_NAME) as connection:
        connection.get_request_channel().delete_exchange(exchange.encode())
