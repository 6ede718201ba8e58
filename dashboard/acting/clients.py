"""What people do to a broker's clients."""

from __future__ import annotations

from brokers.rabbitmq.connection_close import close_connection
from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.rabbitmq.management import Management
from brokers.registry.connections import acting_client, http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, ActRefusedError, act
from dashboard.accounts.rights import Power
from dashboard.acting import failures

_ENDED = "This connection has ended already."


def close(actor: Actor, broker: Broker, vhost: str, name: str) -> str:
    """Close a connection to a vhost, and return a sentence; without a name it has ended. Takes the power to close them.

    What it has not acknowledged goes back to its queues. Raises RefusedError and ActRefusedError.
    """
    try:
        with act(
            actor, "connection.close", needs=None, power=Power.CLOSE, broker=broker, vhost=vhost, subject=name
        ) as done:
            if not name:
                raise ActRefusedError(_ENDED)
            # The user for messages may not see connections.
            watching = http_clients(broker)
            connection = Management(watching.endpoint, client=watching.management).connection(name)
            if connection.vhost != vhost:
                raise ActRefusedError(f"This is no connection to {vhost}.")
            close_connection(acting_client(broker), name, f"Closed in Warren by {actor.who}")
            whose = f" of {connection.given_name}" if connection.given_name else ""
            done.sentence = f"The connection{whose} was closed."
            return done.sentence
    except NotFoundError as error:
        raise ActRefusedError(_ENDED) from error
    except SealedError as error:
        raise ActRefusedError(str(error)) from error
    except BrokerError as error:
        raise ActRefusedError(failures.explain(actor.rights, broker, error)) from error
