"""What a person is told where a broker fails or refuses something."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from brokers.rabbitmq.errors import BrokerError, NotFoundError, PermissionRefusedError, RejectedError
from brokers.rabbitmq.operations.calls import OutcomeUnknownError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError
from dashboard.accounts.rights import Rights


def explain(rights: Rights, broker: Broker, error: BrokerError) -> str:
    """Return what went wrong. Whoever sees only some vhosts of the broker is not told its addresses."""
    if rights.sees_whole(broker.pk) or isinstance(error, OutcomeUnknownError):
        return f"{error.sentence} {error.remedy}"
    if isinstance(error, RejectedError):
        return f"{broker.name} refused this: {error.reason.rstrip('.')}. {error.remedy}"
    if isinstance(error, PermissionRefusedError):
        return f"{broker.name} refused {error.reason} Ask the broker's administrator to grant it."
    if isinstance(error, NotFoundError):
        return f"{broker.name} does not have that. It may have been deleted meanwhile."
    return (
        f"{broker.name} refused this, or can't be reached. Whoever administers it finds the reason in the audit trail."
    )


@contextmanager
def as_refusal(rights: Rights, broker: Broker) -> Iterator[None]:
    """Turn a BrokerError into an ActRefusedError with the sentence that this person may read."""
    try:
        yield
    except BrokerError as error:
        raise ActRefusedError(explain(rights, broker, error)) from error
