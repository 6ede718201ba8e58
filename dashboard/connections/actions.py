"""Closing a client's connection."""

from brokers.rabbitmq.connections.close import close_connection
from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.connections import get_http_clients, get_management_user_client
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.rights import Permission
from dashboard.common import failures
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Preview
from dashboard.operations.actions.operations import require_permission
from dashboard.operations.queries.losses import count_messages_at_risk

_ENDED = "This connection is already closed."


def close_client_connection(actor: Actor, broker: Broker, vhost: str, name: str, consent: Consent) -> str:
    """Close a client connection and return a status message.

    Raises:

    - RefusedError if the user lacks the permission to close connections.
    - ConfirmationRequiredError if closing would delete temporary queues that contain messages.
    - ActionRefusedError if the request fails or the connection is already closed. An empty `name` counts as already
      closed.
    """
    step = Step("connection.close", {"vhost": vhost, "name": name})
    require_permission(actor, broker, step.operation, OPERATIONS[step.operation], step.values)
    with failures.convert_broker_errors(actor.rights, broker):
        losses = count_messages_at_risk(broker, [step], patient=True) if name else ()
    request = [step.operation, step.values]
    preview = Preview(DestructiveAction.OPERATION, (broker,), request, "Close the connection", losses, vhost=vhost)
    allowance = require_confirmation(actor, preview, consent)
    try:
        with act(
            actor,
            step.operation,
            needs=None,
            permission=Permission.CLOSE,
            broker=broker,
            vhost=vhost,
            subject=name,
            intent=allowance.to_audit_log_details(),
        ) as done:
            if not name:
                raise ActionRefusedError(_ENDED)
            # Use the monitoring user, because the management user might not be able to see connections.
            connection = get_http_clients(broker).api.fetch_connection(name)
            if connection.vhost != vhost:
                raise ActionRefusedError(f"This connection is not in vhost {vhost}.")
            close_connection(get_management_user_client(broker), name, f"Closed in Warren by {actor.who}")
            done.detail = f"Closed {connection.client_provided_name or 'the connection'}."
            return done.detail
    except NotFoundError as error:
        raise ActionRefusedError(_ENDED) from error
    except DecryptionError as error:
        raise ActionRefusedError(str(error)) from error
    except BrokerError as error:
        raise ActionRefusedError(failures.explain_broker_error(actor.rights, broker, error)) from error
