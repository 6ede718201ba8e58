"""The error messages that users see when a broker fails or rejects a request."""

from collections.abc import Iterator
from contextlib import contextmanager

from brokers.rabbitmq.errors import BrokerError, NotFoundError, PermissionRefusedError, RejectedError
from brokers.rabbitmq.operations.calls import OutcomeUnknownError
from brokers.rabbitmq.operations.missing_end import MissingEndError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.rights import Rights


def explain_broker_error(rights: Rights, broker: Broker, error: BrokerError) -> str:
    """Return a broker error's message. It leaves out the broker's URLs if the user can see only some vhosts."""
    if rights.can_see_whole_broker(broker.pk) or isinstance(error, OutcomeUnknownError | MissingEndError):
        return f"{error.detail} {error.remedy}"
    if isinstance(error, RejectedError):
        return f"{broker.name} rejected the request: {error.reason.rstrip('.')}. {error.remedy}"
    if isinstance(error, PermissionRefusedError):
        return f"{broker.name} refused {error.reason} Ask the broker's administrator to grant it."
    if isinstance(error, NotFoundError):
        return f"The object was not found on {broker.name}. It may have been deleted."
    return f"{broker.name} rejected the request or is unreachable. An administrator can see why in the audit log."


@contextmanager
def convert_broker_errors(rights: Rights, broker: Broker) -> Iterator[None]:
    """Re-raise a BrokerError as an ActionRefusedError, leaving out details that the user isn't allowed to see."""
    try:
        yield
    except BrokerError as error:
        raise ActionRefusedError(explain_broker_error(rights, broker, error)) from error
