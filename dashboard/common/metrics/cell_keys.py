"""Builds the keys that identify queues, exchanges and vhosts in live updates.

The keys contain obfuscated object IDs. The real IDs are sequential, so they would reveal how many objects exist in
vhosts that the user can't see.
"""

from hashlib import blake2b

from django.conf import settings

from brokers.core.object_cache import cache_per_object

_ROUNDS = 4


def build_queue_key(broker_id: int, slot: int) -> str:
    """Return the prefix of the keys that identify a queue's values in live updates."""
    return f"q.{broker_id}.{obfuscate_object_id('q', broker_id, slot)}"


def build_vhost_key(broker_id: int, slot: int) -> str:
    """Return the prefix of the keys that identify a vhost's values in live updates."""
    return f"v.{broker_id}.{obfuscate_object_id('v', broker_id, slot)}"


def build_exchange_key(broker_id: int, slot: int) -> str:
    """Return the prefix of the keys that identify an exchange's values in live updates."""
    return f"x.{broker_id}.{obfuscate_object_id('x', broker_id, slot)}"


@cache_per_object
def obfuscate_object_id(kind: str, broker_id: int, slot: int) -> int:
    """Map a sequential ID to a unique, unguessable 32-bit number, with a Feistel cipher that uses `SECRET_KEY`."""
    left, right = slot >> 16, slot & 0xFFFF
    for number in range(_ROUNDS):
        left, right = right, left ^ _compute_keyed_hash(f"{kind} {broker_id} {number} {right}")
    return left << 16 | right


def _compute_keyed_hash(text: str) -> int:
    key = settings.SECRET_KEY.encode()[:64]
    return int.from_bytes(blake2b(text.encode(), key=key, digest_size=2).digest())
