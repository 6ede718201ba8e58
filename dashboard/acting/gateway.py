"""What tools change on a broker through the gateway: each call is an act with its right, and stands in the trail."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, Final, Protocol

from brokers.messages.look import LookReport
from brokers.messages.look_plan import Method
from brokers.messages.look_words import words
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.http import Answer
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, ActRefusedError, act
from dashboard.accounts.rights import Power, Role
from dashboard.acting import messages

_POWERS: Final = {"replay": Power.REPLAY, "purge": Power.PURGE, "close": Power.CLOSE}
_EMPTIES: Final = frozenset({"queue.purge", "queue.delete", "messages.get"})


class Change(Protocol):
    """A route that changes something."""

    @property
    def needs(self) -> str:
        """The right."""

    @property
    def action(self) -> str:
        """Its name in the audit trail."""


def change(
    actor: Actor,
    broker: Broker,
    route: Change,
    vhost: str,
    names: Mapping[str, str],
    body: Mapping[str, Any],
    call: Callable[[], Answer],
) -> Answer:
    """Make a call as an audited act, and return the broker's answer. Raises RefusedError and ActRefusedError.

    What is administered reaches further than a vhost, so it takes the role on the broker.
    """
    power = _POWERS.get(route.needs)
    if route.action == "messages.get" and not actor.rights.can(Power.LOOK, broker.pk, vhost):
        # Taking messages shows them too.
        power = Power.LOOK
    if route.needs == "administer" and not actor.rights.may(Role.ADMINISTRATOR, broker.pk):
        vhost = ""
    subject = "/".join(value for name, value in names.items() if name != "vhost") or vhost
    intent = {"names": dict(names), "body": _for_trail(route.action, body)}
    needs = None if power else Role.ADMINISTRATOR
    try:
        with act(
            actor, route.action, needs=needs, power=power, broker=broker, vhost=vhost, subject=subject, intent=intent
        ) as done:
            if route.action in _EMPTIES:
                messages.refuse_while_replayed(broker, vhost, names["name"])
            answer = call()
            done.sentence = f"RabbitMQ answered {answer.status}."
            if answer.status >= HTTPStatus.BAD_REQUEST:
                raise _FailedError(done.sentence, answer)
    except _FailedError as error:
        return error.answer
    return answer


class _FailedError(Exception):
    """The broker answered with an error: the trail says *failed*, and the tool gets that answer."""

    def __init__(self, sentence: str, answer: Answer) -> None:
        self.sentence, self.answer = sentence, answer
        # These come from a proxy that gave up waiting: the broker may still make the change.
        self.outcome_unknown = answer.status in {HTTPStatus.BAD_GATEWAY, HTTPStatus.GATEWAY_TIMEOUT}


def _for_trail(action: str, body: Mapping[str, Any]) -> dict[str, Any]:
    """Return what the trail keeps of a body: no content of a message, and of definitions how many there were."""
    if action == "messages.publish":
        return {"routing_key": body.get("routing_key")}
    if action == "definitions.import":
        return {kind: len(items) for kind, items in body.items() if isinstance(items, list)}
    return dict(body)


def look(actor: Actor, broker: Broker, vhost: str, queue: str, max_count: int) -> LookReport:
    """Peek at messages. Raises RefusedError, NotFoundError, and ActRefusedError if they could not be requeued."""
    try:
        facts, plan = messages.plan(actor, broker, vhost, queue, max_count)
    except ActRefusedError as error:
        if isinstance(error.__cause__, NotFoundError):
            raise error.__cause__ from None
        raise
    if plan.method is Method.OFFSET:
        raise ActRefusedError(
            f"{queue} is a stream, and RabbitMQ's `get` does not support streams. "
            f"Read it with GET /api/v1/brokers/{broker.pk}/queues/VHOST/NAME/messages."
        )
    if plan.method is Method.TAKE:
        raise ActRefusedError(
            f"Nothing was read: requeuing could push messages over the delivery limit of {queue} and destroy them. "
            "Move them to the archive on the queue's page in Warren instead."
        )
    if plan.method is not Method.RETURN:
        wording = words(plan, facts, queue)
        raise ActRefusedError(f"{wording.title} {wording.detail}")
    return messages.look(actor, broker, vhost, queue, max_count)
