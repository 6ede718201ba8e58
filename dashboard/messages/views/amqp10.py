"""The confirmation that pages require before Warren removes AMQP 1.0 messages from their queue."""

from django.http import HttpRequest

from brokers.messages.reading.queues.amqp10_use import has_amqp10_clients
from dashboard.accounts.audit import ActionRefusedError


def require_amqp10_consent(request: HttpRequest, broker_id: int, vhost: str, queue: str) -> None:
    """Raise ActionRefusedError unless the checkbox of `amqp10_warning.html` is selected, or isn't needed."""
    if "accept_amqp10" not in request.POST and has_amqp10_clients(broker_id, vhost, queue):
        raise ActionRefusedError("Nothing was changed. To continue, accept that AMQP 1.0 fields can be lost.")
