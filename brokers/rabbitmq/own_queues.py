"""Recognizes the queues that Warren declares to peek, tap, probe, run load tests and record usage."""

# A tap's queue receives copies of applications' messages from the firehose. A random suffix follows.
TAP_PREFIX = "warren.tap."
TAP_CONNECTION_NAME = "Warren: tap"
TAP_CONSUMER_TAG = "warren-tap"
OWN_QUEUE_PREFIXES = ("warren.safety.", "warren.probe.", "warren.load.", "warren.usage.", TAP_PREFIX)
# A fanout exchange that is bound to one queue, so that a replay reaches that queue with any routing key. A private
# binding key on an application's exchange has the same name.
REPLAY_EXCHANGE_PREFIX = "warren.replay."


def is_own_queue(name: str) -> bool:
    return name.startswith(OWN_QUEUE_PREFIXES)


def is_tap_object(name: str) -> bool:
    return name.startswith(TAP_PREFIX)


def is_replay_exchange(name: str) -> bool:
    return name.startswith(REPLAY_EXCHANGE_PREFIX)


def is_private_key(key: str) -> bool:
    return key.startswith(REPLAY_EXCHANGE_PREFIX)
