"""Lets users see the masked values in messages. This requires a permission and a reason, and is audited."""

from dataclasses import replace
from typing import Final

from brokers.messages.content.reading import ContentReader, load_content_reader, load_queue_reader
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission
from dashboard.messages.actions.queue_audit import act_on_queue
from dashboard.messages.queries.replays.visible_replays import Replay

MAX_REASON: Final = 200


def get_masked_or_unmasked_content_reader(
    actor: Actor, broker: Broker, vhost: str, queue: str, reason: str, **messages: object
) -> ContentReader:
    """Return a message content reader, which masks sensitive values unless the user asks to reveal them.

    The user asks by giving a `reason`. The reason is recorded in the audit log, along with any extra keyword arguments,
    which should identify the messages. Raises RefusedError and ActionRefusedError.
    """
    reader = load_queue_reader(broker.pk, vhost, queue)
    if not reason.strip() or not reader.has_masking_rules:
        return reader
    authorize_reveal(actor, broker, vhost, queue, reason, **messages)
    return reader.without_masking()


def reveal_ledger(actor: Actor, replay: Replay, reason: str, scope: str) -> Replay:
    """Return the replay with its ledger unmasked, or unchanged if `reason` is blank.

    `scope` describes the entries that the caller shows, for the audit log.
    A ledger keeps the masks of deleted rules, so the permission is required even if there is no rule now. Raises
    RefusedError and ActionRefusedError.
    """
    if not reason.strip():
        return replay
    authorize_reveal(
        actor, replay.job.broker, replay.spec.vhost, replay.spec.queue, reason, ledger=replay.job.pk, scope=scope
    )
    return replace(replay, is_ledger_revealed=True)


def authorize_reveal(
    actor: Actor, broker: Broker | None, vhost: str, queue: str, reason: str, **messages: object
) -> None:
    require_permission(actor.rights, Permission.PEEK, broker, vhost, queue)
    if len(reason) > MAX_REASON:
        raise ActionRefusedError(f"The reason is too long. Use at most {MAX_REASON} characters.")
    # A user may paste the very value that they are searching for.
    reason = load_content_reader().mask_text(reason.strip())
    intent = {"reason": reason, **messages}
    with act_on_queue(actor, "letters.reveal", Permission.REVEAL, broker, vhost, queue, intent) as done:
        done.detail = f"Reason: {reason}"
