"""Recognizes the queues that Warren declares to peek, probe, run load tests and record usage."""

OWN_QUEUE_PREFIXES = ("warren.safety.", "warren.probe.", "warren.load.", "warren.usage.")


def is_own_queue(name: str) -> bool:
    return name.startswith(OWN_QUEUE_PREFIXES)
