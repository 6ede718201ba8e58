"""Runs each broker's event listener in a thread. A lease ensures that no listener runs in two processes."""

import logging
import threading
from contextlib import suppress

from django.db import DatabaseError, InterfaceError, connections

from brokers.access.usage import coverage, event_queue
from brokers.access.usage.due_check import LEASE_MS, RETRY_MS, find_listeners_to_start
from brokers.access.usage.interpreter import LISTENER_NAME
from brokers.access.usage.models import UsageState
from brokers.access.usage.operations import LISTENER_SOURCES, UsageSource
from brokers.access.usage.session import ListenerSession
from brokers.access.usage.settings import DISABLED
from brokers.core import clock, leases
from brokers.core.leases import Lease
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, UnreachableError
from brokers.registry.connections import get_amqp_address, get_api_as_management_user
from brokers.registry.models import Broker, BrokerObject

logger = logging.getLogger(__name__)


class ListenerThreads:
    def __init__(self) -> None:
        self._stop = threading.Event()
        self._threads: list[threading.Thread] = []

    def start_due_listeners(self) -> int:
        """Start the enabled listeners that aren't running in any process, and return how many were started."""
        due = find_listeners_to_start(clock.now_ms()).values_list("pk", flat=True)
        self._threads = [thread for thread in self._threads if thread.is_alive()]
        started = 0
        for pk in list(due):
            if not self._stop.is_set() and (lease := leases.acquire_lease(UsageState.objects.filter(pk=pk), LEASE_MS)):
                thread = threading.Thread(target=self._run, args=(pk, lease), name=f"usage {pk}", daemon=True)
                self._threads.append(thread)
                thread.start()
                started += 1
        return started

    def stop(self, seconds: float = 0) -> None:
        """Stop all event listeners, waiting up to `seconds` for each thread. Their RabbitMQ queues aren't deleted."""
        self._stop.set()
        for thread in self._threads:
            thread.join(seconds)

    def _run(self, broker_id: int, lease: Lease) -> None:
        try:
            run_listener(broker_id, lease, self._stop)
        except (DatabaseError, InterfaceError) as error:
            # The lease expires, and the next listener receives the unacknowledged events.
            logger.warning("Broker %s: the usage listener is waiting for the database: %s", broker_id, error)
        finally:
            connections.close_all()


def run_listener(broker_id: int, lease: Lease, stop: threading.Event) -> None:
    """Listen to a broker's events until stopped, and then release the lease. Failures are recorded."""
    state = UsageState.objects.select_related("broker").filter(pk=broker_id).first()
    if state is None:
        return
    try:
        _run_session(state, lease, stop)
    except BrokerError as error:
        # While only Warren is cut off, the queue keeps the events, and the next session detects any loss. In a cluster,
        # the queue's node may be down instead, while clients keep using the other nodes.
        nodes = BrokerObject.objects.filter(broker_id=broker_id, kind="node", gone_ms=None).count()
        lossless = isinstance(error, UnreachableError) and nodes <= 1
        _record_failure(broker_id, lease, f"{error.detail} {error.remedy}", lossless=lossless)
    except DatabaseError, InterfaceError:
        raise
    except Exception as error:
        logger.exception("Broker %s: the usage listener failed", broker_id)
        _record_failure(
            broker_id, lease, f"The listener failed with {type(error).__name__}. See the worker's log.", lossless=False
        )
    else:
        lease.release()


def declare_listener_queue(broker: Broker, vhost: str, queue: str) -> None:
    """Check that listening will work. Raises BrokerError if the event exchange plugin or a permission is missing."""
    with _connect(broker, vhost) as connection:
        try:
            event_queue.declare_event_queue(connection.channel(), queue.encode())
        except ForbiddenError:
            # If binding was refused, don't leave the queue behind.
            with suppress(ForbiddenError):
                connection.delete_queue(queue)
            raise


def _connect(broker: Broker, vhost: str) -> Connection:
    event_queue.check_event_exchange_plugin(get_api_as_management_user(broker), vhost)
    return connect(get_amqp_address(broker, vhost), LISTENER_NAME)


def _run_session(state: UsageState, lease: Lease, stop: threading.Event) -> None:
    with _connect(state.broker, state.vhost) as connection:
        ListenerSession(state, lease, connection).run(stop)
        if not UsageState.objects.filter(pk=state.pk, listening=True, vhost=state.vhost).exists():
            connection.delete_queue(state.queue)
            for source in LISTENER_SOURCES:
                coverage.mark_data_source_stopped(state.pk, source, DISABLED)


def _record_failure(broker_id: int, lease: Lease, message: str, *, lossless: bool) -> None:
    if lease.release(errors={UsageSource.EVENTS: message.strip()}, retry_ms=clock.now_ms() + RETRY_MS):
        for source in (UsageSource.CHANNELS,) if lossless else LISTENER_SOURCES:
            coverage.mark_data_source_stopped(broker_id, source, message.strip())
