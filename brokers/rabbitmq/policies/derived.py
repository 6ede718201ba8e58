"""Derives the definition of a policy that Warren puts in place of a queue's current policy.

RabbitMQ applies only one policy to a queue, and an application may depend on any value that is set. Warren's policy
therefore keeps every key and only adds others. It may raise a delivery limit, which takes no delivery away. Any other
value is replaced only if the caller has checked that nothing depends on it.
"""

from collections.abc import Collection, Mapping
from typing import Any, Final

DELIVERY_LIMIT: Final = "delivery-limit"
DEAD_LETTER_KEYS: Final = ("dead-letter-exchange", "dead-letter-routing-key")
# Applications that count attempts themselves use a limit this high as "unlimited". NServiceBus doesn't start with any
# other value.
_UNLIMITED: Final = 100_000
# High enough for any read. With no limit at all, RabbitMQ 4.0 would requeue messages at the tail.
RAISED_LIMIT: Final = 1_000_000
# No message reaches this limit. It stands for "unlimited" on versions that mishandle -1.
UNREACHABLE_LIMIT: Final = 1_000_000_000


class PolicyConflictError(ValueError):
    """A policy would override a value that an application may depend on."""

    def __init__(self, key: str, value: object) -> None:
        super().__init__(f"{key} is already set to {value}")


def is_delivery_limit_disabled(limit: object) -> bool:
    """Return whether a delivery limit is meant as "unlimited". Warren never changes such a limit."""
    return isinstance(limit, int) and not 0 <= limit < _UNLIMITED


def check_policy_change(key: str, old: object, new: object) -> None:
    """Raise PolicyConflictError unless Warren may change a setting. `old` is None if the setting has no value."""
    if old is None or old == new:
        return
    is_raised = key == DELIVERY_LIMIT and isinstance(old, int) and isinstance(new, int) and new > old
    if not is_raised or is_delivery_limit_disabled(old):
        raise PolicyConflictError(key, old)


def derive_definition(
    current: Mapping[str, Any], changes: Mapping[str, Any], *, replaceable: Collection[str] = ()
) -> dict[str, Any]:
    """Return the current definition with the changes, in which None removes a key. Raises PolicyConflictError."""
    for key, value in changes.items():
        if key not in replaceable:
            check_policy_change(key, current.get(key), value)
    return {key: value for key, value in {**current, **changes}.items() if value is not None}
