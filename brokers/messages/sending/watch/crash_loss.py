"""Detects that a broker crash may have lost dead letters during a replay or its watch.

Such messages can't be counted, because Warren may never have seen them. `disk_write` explains why they are lost.
"""

from brokers.jobs.models import Job
from brokers.messages.ledger.redeliveries import fetch_last_restart_ms
from brokers.messages.ledger.state import ReplayState
from brokers.messages.ledger.watch_state import Watch
from brokers.messages.reading.queues.disk_write import delays_writes
from brokers.registry.models import Broker
from brokers.topology.reading import Topology


def can_lose_dead_letters(topology: Topology, queue: str) -> bool:
    """Return whether a queue is classic, and receives messages without at-least-once dead-lettering."""
    if not delays_writes(topology.queues[queue]):
        return False
    sources = topology.dead_letter_routes.dead_letter_queues.get(queue)
    # Only the first few sources are named.
    if sources is None or not 0 < sources.count <= len(sources.names):
        return True
    return not all(topology.dead_letter_settings_by_queue[name].keeps for name in sources.names)


def detect_possible_loss(
    job: Job, target: Broker, state: ReplayState, watch: Watch, *, suspects_restart: bool = False
) -> bool:
    """Return whether a broker with such a queue has restarted since the job began.

    `suspects_restart` decides if the uptimes are unknown, as they are while a node is down or starting.
    """
    brokers = set()
    if state.can_source_lose_messages and job.broker is not None:
        brokers.add(job.broker)
    if watch.can_lose_failures:
        brokers.add(target)
    restarts = [fetch_last_restart_ms(broker) for broker in brokers]
    if suspects_restart and None in restarts:
        return True
    return max(filter(None, restarts), default=0) > (job.started_ms or job.created_ms)
