"""Polls a broker without evaluating, detecting or notifying."""

from brokers.polling.outcome import PollOutcome
from brokers.polling.poll import Poll


def fetch_and_store(broker_id: int, token: str) -> PollOutcome:
    attempt = Poll(broker_id, token)
    with attempt.record_errors():
        attempt.store(attempt.fetch())
    return attempt.outcome
