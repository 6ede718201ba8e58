"""Recognizes the queues that Warren declares to peek, probe, run load tests and record usage."""

OWN_QUEUE_PREFIXES = ("warren.safety.", "warren.probe.", "warren.load.", "warren.usage.")
# A fanout exchange that is bound to one queue, so that a replay reaches that queue with any routing key.
REPLAY_EXCHANGE_PREFIX = "warren.replay."


def is_own_queue(name: str) -> bool:
    return name.startswith(OWN_QUEUE_PREFIXES)


def is_replay_exchange(name: str) -> bool:
    return name.startswith(REPLAY_EXCHANGE_PREFIX)
