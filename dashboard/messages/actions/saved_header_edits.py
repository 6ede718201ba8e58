"""The header edits that apply to every replay from a queue. Changing them requires the replay permission."""

from contextlib import AbstractContextManager
from typing import cast

from brokers.messages.content.models import SavedHeaderEdit
from brokers.messages.ledger.spec import HeaderAction
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, AuditedAction, act
from dashboard.accounts.rights import Permission


def load_header_edits(broker: Broker, vhost: str, queue: str) -> dict[str, HeaderAction]:
    rows = SavedHeaderEdit.objects.filter(broker=broker, vhost=vhost, queue=queue).order_by("path")
    return {row.path: cast("HeaderAction", row.action) for row in rows}


def save_header_edit(actor: Actor, broker: Broker, vhost: str, queue: str, path: str, action: HeaderAction) -> None:
    with _audit(actor, "letters.save_header_edit", broker, vhost, queue, header=path, edit=action):
        SavedHeaderEdit.objects.update_or_create(
            broker=broker, vhost=vhost, queue=queue, path=path, defaults={"action": action}
        )


def delete_header_edit(actor: Actor, broker: Broker, vhost: str, queue: str, path: str) -> None:
    action = load_header_edits(broker, vhost, queue).get(path)
    if action is None:
        return
    with _audit(actor, "letters.delete_header_edit", broker, vhost, queue, header=path, edit=action):
        SavedHeaderEdit.objects.filter(broker=broker, vhost=vhost, queue=queue, path=path).delete()


def _audit(
    actor: Actor, action: str, broker: Broker, vhost: str, queue: str, **intent: str
) -> AbstractContextManager[AuditedAction]:
    return act(
        actor,
        action,
        needs=None,
        permission=Permission.REPLAY,
        broker=broker,
        vhost=vhost,
        queues=[queue],
        intent=intent,
    )
