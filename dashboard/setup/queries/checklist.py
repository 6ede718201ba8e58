"""The checklist's items. Only administrators of all brokers may see them."""

from collections.abc import Callable
from dataclasses import dataclass

from dashboard.setup.models import SkippedItem
from dashboard.setup.queries.broker_users import check_broker_users
from dashboard.setup.queries.check import Check
from dashboard.setup.queries.dead_letters import check_dead_letter_queues
from dashboard.setup.queries.installation import check_backups, check_heartbeat
from dashboard.setup.queries.notifications import check_channels, check_public_url


@dataclass(frozen=True, slots=True)
class Item:
    key: str
    title: str
    check: Callable[[], list[Check]]


ITEMS = (
    Item("broker-users", "Broker users", check_broker_users),
    Item("channel", "Notification channel", check_channels),
    Item("public-url", "Public URL", check_public_url),
    Item("heartbeat", "Heartbeat", check_heartbeat),
    Item("dead-letters", "Dead-letter queues", check_dead_letter_queues),
    Item("backups", "Backups", check_backups),
)


@dataclass(frozen=True, slots=True)
class ItemRow:
    item: Item
    checks: list[Check]
    skipped: SkippedItem | None = None

    @property
    def state(self) -> str:
        if all(check.is_done for check in self.checks):
            return "done"
        return "skipped" if self.skipped else "open"


def list_item_rows() -> list[ItemRow]:
    skipped = SkippedItem.objects.in_bulk()
    return [ItemRow(item, item.check(), skipped.get(item.key)) for item in ITEMS]


def has_open_item() -> bool:
    """Stop at the first open item, because Overview calls this."""
    skipped = SkippedItem.objects.in_bulk()
    return any(not check.is_done for item in ITEMS if item.key not in skipped for check in item.check())
