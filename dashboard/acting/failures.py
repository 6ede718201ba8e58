"""The error messages that users see when a broker fails or rejects a request."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from brokers.rabbitmq.errors import BrokerError, NotFoundError, PermissionRefusedError, RejectedError
from brokers.rabbitmq.operations.calls import OutcomeUnknownError
from brokers.rabbitmq.operations.missing_end import MissingEndError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError
from dashboard.accounts.rights import Rights


def explain(rights: Rights, broker: Broker, error: BrokerError) -> str:
    """Return what went wrong. A user who sees only some vhosts is not shown the broker's URLs."""
    if rights.sees_whole(broker.pk) or isinstance(error, OutcomeUnknownError | MissingEndError):
        return f"{error.sentence} {error.remedy}"
    if isinstance(error, RejectedError):
        return f"{broker.name} rejected the request: {error.reason.rstrip('.')}. {error.remedy}"
    if isinstance(error, PermissionRefusedError):
        return f"{broker.name} refused {error.reason} Ask the broker's administrator to grant it."
    if isinstance(error, NotFoundError):
        return f"The object was not found on {broker.name}. It may have been deleted."
    return f"{broker.name} rejected the request or is unreachable. An administrator can see why in the audit log."


@contextmanager
def as_refusal(rights: Rights, broker: Broker) -> Iterator[None]:
    """Turn a BrokerError into an ActRefusedError with a message that this user may read."""
    try:
        yield
    except BrokerError as error:
        raise ActRefusedError(explain(rights, broker, error)) from error
