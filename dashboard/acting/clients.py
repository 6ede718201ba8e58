"""Closing a client's connection."""

from __future__ import annotations

from brokers.rabbitmq.connection_close import close_connection
from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.connections import acting_client, http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, ActRefusedError, act
from dashboard.accounts.rights import Power
from dashboard.acting import failures
from dashboard.acting.operations import require_permission
from dashboard.confirmations.contract import NO_CONSENT, Consent, authorize
from dashboard.confirmations.preview import Destructive, Preview
from dashboard.queries.operations.losses import count_losses

_ENDED = "This connection is already closed."


def close(actor: Actor, broker: Broker, vhost: str, name: str, consent: Consent = NO_CONSENT) -> str:
    """Close a connection to a vhost, and return a sentence. Without a name, the connection has already ended.

    Requires the permission to close connections. Raises RefusedError and ActRefusedError, which includes
    ConfirmationRequiredError if the connection has temporary queues with messages.
    """
    step = Step("connection.close", {"vhost": vhost, "name": name})
    require_permission(actor, broker, step.operation, OPERATIONS[step.operation], step.values)
    with failures.as_refusal(actor.rights, broker):
        losses = count_losses(broker, [step], patient=True) if name else ()
    request = [step.operation, step.values]
    preview = Preview(Destructive.OPERATION, (broker,), request, "Close the connection", losses, vhost=vhost)
    allowance = authorize(actor, preview, consent)
    try:
        with act(
            actor,
            step.operation,
            needs=None,
            power=Power.CLOSE,
            broker=broker,
            vhost=vhost,
            subject=name,
            intent=allowance.for_audit(),
        ) as done:
            if not name:
                raise ActRefusedError(_ENDED)
            # The management user may not see connections.
            watching = http_clients(broker)
            connection = Management(watching.endpoint, client=watching.management).connection(name)
            if connection.vhost != vhost:
                raise ActRefusedError(f"This connection is not in vhost {vhost}.")
            close_connection(acting_client(broker), name, f"Closed in Warren by {actor.who}")
            done.sentence = f"Closed {connection.given_name or 'the connection'}."
            return done.sentence
    except NotFoundError as error:
        raise ActRefusedError(_ENDED) from error
    except SealedError as error:
        raise ActRefusedError(str(error)) from error
    except BrokerError as error:
        raise ActRefusedError(failures.explain(actor.rights, broker, error)) from error
