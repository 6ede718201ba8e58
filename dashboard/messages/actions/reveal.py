"""Lets users see the masked values in messages. This requires a permission and a reason, and is audited."""

from __future__ import annotations

from typing import Final

from brokers.messages.content import ContentReader, load_content_reader
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission

MAX_REASON: Final = 200


def get_masked_or_unmasked_content_reader(
    actor: Actor, broker: Broker, vhost: str, queue: str, reason: str, **messages: object
) -> ContentReader:
    """Return a message content reader, which masks sensitive values unless the user asks to reveal them.

    The user asks by giving a `reason`. The reason is recorded in the audit log, along with any extra keyword arguments,
    which should identify the messages. Raises RefusedError and ActionRefusedError.
    """
    reader = load_content_reader(queue)
    if not reason.strip() or not reader.has_masking_rules:
        return reader
    require_permission(actor.rights, Permission.PEEK, broker, vhost)
    if len(reason) > MAX_REASON:
        raise ActionRefusedError(f"The reason is too long. Use at most {MAX_REASON} characters.")
    # A user may paste the very value that they are searching for.
    reason = reader.mask_text(reason.strip())
    intent = {"reason": reason, **messages}
    with act(
        actor,
        "letters.reveal",
        needs=None,
        permission=Permission.REVEAL,
        broker=broker,
        vhost=vhost,
        subject=queue,
        intent=intent,
    ) as done:
        done.detail = f"Reason: {reason}"
    return reader.without_masking()
