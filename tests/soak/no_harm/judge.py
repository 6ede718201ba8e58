"""Compares what became of each message with and without Warren."""

from collections import Counter
from collections.abc import Container

Fates = dict[str, list[str]]
_OVERFLOWED = ([], ["nacked"], ["parking"])


def list_differences(control: Fates, watched: Fates, held: dict[str, str], requeued: Container[str] = ()) -> list[str]:
    """Describe each difference that `held`, the source queues of the messages in Warren, doesn't explain."""
    # Each message that Warren takes from a full queue leaves space for another.
    space = Counter(held.values())
    differences = []
    for label, expected in control.items():
        found = watched[label]
        if found == expected or (not found and label in held):
            continue
        # If a policy changes just before a requeue, RabbitMQ can dead-letter a message of which Warren has a copy.
        if found == ["parking"] and label in requeued:
            continue
        if expected in _OVERFLOWED and len(found) == 1 and space[found[0]]:
            space[found[0]] -= 1
        else:
            differences.append(f"{label}: {expected or 'gone'} without Warren, {found or 'gone'} with it")
    return differences
