"""What users have answered in earlier replay dialogs."""

from hashlib import blake2b
from typing import Final

from brokers.messages.content.models import ReplayChoice

# Whether the queue's consumer retries by publishing: "yes" or "no".
RETRIES: Final = "retries"


def build_listener_subject(listener: str) -> str:
    """Return the subject whose value is a listener's queue. The name is message content, so it isn't stored."""
    return blake2b(listener.encode(errors="replace"), digest_size=16).hexdigest()


def load_choice(broker_id: int, vhost: str, queue: str, subject: str) -> str:
    rows = ReplayChoice.objects.filter(broker=broker_id, vhost=vhost, queue=queue, subject=subject)
    return rows.values_list("value", flat=True).first() or ""


def save_choice(broker_id: int, vhost: str, queue: str, subject: str, value: str) -> None:
    ReplayChoice.objects.update_or_create(
        {"value": value}, broker_id=broker_id, vhost=vhost, queue=queue, subject=subject
    )


def is_chosen_for_a_listener(broker_id: int, vhost: str, queue: str, target: str) -> bool:
    rows = ReplayChoice.objects.filter(broker=broker_id, vhost=vhost, queue=queue, value=target)
    return rows.exclude(subject=RETRIES).exists()
