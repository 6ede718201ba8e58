"""The header edits that apply to every replay from a queue. Changing them requires the replay permission."""

from typing import cast

from brokers.messages.content.models import SavedHeaderEdit
from brokers.messages.ledger.spec import HeaderAction
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor
from dashboard.accounts.rights import Permission
from dashboard.messages.actions.queue_audit import act_on_queue


def load_header_edits(broker: Broker, vhost: str, queue: str) -> dict[str, HeaderAction]:
    rows = SavedHeaderEdit.objects.filter(broker=broker, vhost=vhost, queue=queue).order_by("path")
    return {row.path: cast("HeaderAction", row.action) for row in rows}


def save_header_edit(actor: Actor, broker: Broker, vhost: str, queue: str, path: str, action: HeaderAction) -> None:
    intent = {"header": path, "edit": action}
    with act_on_queue(actor, "letters.save_header_edit", Permission.REPLAY, broker, vhost, queue, intent):
        SavedHeaderEdit.objects.update_or_create(
            broker=broker, vhost=vhost, queue=queue, path=path, defaults={"action": action}
        )


def delete_header_edit(actor: Actor, broker: Broker, vhost: str, queue: str, path: str) -> None:
    action = load_header_edits(broker, vhost, queue).get(path)
    if action is None:
        return
    intent = {"header": path, "edit": action}
    with act_on_queue(actor, "letters.delete_header_edit", Permission.REPLAY, broker, vhost, queue, intent):
        SavedHeaderEdit.objects.filter(broker=broker, vhost=vhost, queue=queue, path=path).delete()
