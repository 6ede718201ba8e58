"""The form for the limits of the archive and the undo copies."""

from typing import Any

from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Checkbox, WholeNumber
from dashboard.messages.actions.storage import MAX_LIMIT_BYTES, MAX_RETENTION_DAYS, MIN_LIMIT_BYTES


class _SizeLimit(WholeNumber):
    def __init__(self, label: str, hint: str) -> None:
        super().__init__(
            label,
            hint,
            required=True,
            implied_unit="bytes",
            min_value=MIN_LIMIT_BYTES,
            max_value=MAX_LIMIT_BYTES,
            error_messages={"min_value": "Enter a size of at least 1 MiB with its unit, such as 5 GiB."},
        )

    def prepare_value(self, value: Any) -> Any:
        """Add a unit without rounding, so that saving the form again changes nothing."""
        for unit, size in (("GiB", 2**30), ("GB", 10**9), ("MiB", 2**20), ("MB", 10**6)):
            if isinstance(value, int) and value % size == 0:
                return f"{value // size} {unit}"
        return value


class StorageForm(Form):
    archive_limit_bytes = _SizeLimit(
        "Archive size limit", "At the limit, new messages stay in RabbitMQ. Lowering the limit deletes nothing."
    )
    retention_days = WholeNumber(
        "Retention",
        "Older archived messages are deleted. Leave blank to keep them. A followed queue's TTL also applies.",
        unit="days",
        min_value=1,
        max_value=MAX_RETENTION_DAYS,
    )
    is_undo_enabled = Checkbox(
        "Keep originals for undo",
        "Keeps replayed and deleted messages for 7 days, including their bodies. "
        "If you disable this, existing originals stay until they expire.",
    )
    undo_limit_bytes = _SizeLimit(
        "Undo size limit",
        "At the limit, the oldest originals of replayed and acked messages are dropped. If there are none, jobs pause.",
    )
