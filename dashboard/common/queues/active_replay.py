"""Protects the messages of a queue that is being replayed."""

from brokers.jobs.models import LIVE
from brokers.messages.ledger.replay_job import get_exclusive_jobs
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError


def check_no_active_replay(broker: Broker, vhost: str, queue: str) -> None:
    """Raise ActionRefusedError if a replay from this queue hasn't finished yet.

    Call this before removing messages from the queue. If messages disappeared during a replay, the replay would send
    newer messages that the user never selected.
    """
    job = get_exclusive_jobs(broker.pk, vhost, queue).filter(state__in=LIVE).first()
    if job is not None:
        raise ActionRefusedError(
            f"Replay {job.pk} is still using this queue. Cancel the replay, or wait for it to end."
        )
