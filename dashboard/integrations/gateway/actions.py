"""Authorizes and audits changes that external tools make through the gateway, Warren's proxy for the management API."""

from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, Final

from brokers.access.member_changes import GATEWAY, list_imported_access_steps
from brokers.messages.followed.give_way import suspend_auto_scans, suspend_collecting
from brokers.messages.reading.consuming.memory_budget import count_messages_that_fit
from brokers.messages.reading.peek.report import PeekReport
from brokers.messages.reading.queues.counts import fetch_live_counts
from brokers.messages.reading.queues.descriptions import describe_peek
from brokers.messages.reading.queues.facts import fetch_queue_info
from brokers.messages.reading.queues.planning import PeekMethod, needs_policy_consent
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.http.client import BrokerResponse
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.models import Broker
from brokers.timeline.own_changes import delete_affected_object_records, record_affected_object
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.rights import ANY_QUEUE, Permission, QueueName, Role
from dashboard.common.queues.active_replay import check_no_active_replay
from dashboard.core.config.base_path import API_ROOT
from dashboard.integrations.gateway.routes import Route, RouteRequirement
from dashboard.messages.actions import messages
from dashboard.operations.actions.revocations import change_access

_PERMISSIONS: Final = {"replay": Permission.REPLAY, "purge": Permission.PURGE, "close": Permission.CLOSE}
# A margin over the cost of an unacked message, because the management API also encodes each message as JSON.
_GET_COST: Final = 3
_REMOVALS: Final = frozenset({"queue.purge", "queue.delete", "vhost.delete"})
# Polling records the other changes, because only it knows a policy's old settings or a deleted exchange's bindings.
_RECORDED: Final = _REMOVALS | {"vhost.set", "queue.declare", "exchange.declare", "binding.add", "binding.delete"}
_EMPTIES: Final = frozenset({"queue.purge", "queue.delete", "messages.get"})


def send_and_audit_broker_request(
    actor: Actor,
    broker: Broker,
    route: Route,
    vhost: str,
    names: Mapping[str, str],
    body: Mapping[str, Any],
    call: Callable[[], BrokerResponse],
) -> BrokerResponse:
    """Call `call` to send a request to the broker, record the request in the audit log, and return the response.

    If `route` is an administrative route, the user must be an administrator of the whole broker, because such requests
    can affect more than one vhost. Raises RefusedError and ActionRefusedError.
    """
    permission = _PERMISSIONS.get(route.needs)
    queue: QueueName = names["name"] if route.action in _EMPTIES else None
    if route.action == "messages.publish":
        queue = ANY_QUEUE  # `call` checks the receivers
    if route.action == "messages.get" and not actor.rights.has_permission(Permission.PEEK, broker.pk, vhost, queue):
        # Consuming messages also reveals their content.
        permission = Permission.PEEK
    if route.needs == RouteRequirement.ADMINISTER and not actor.rights.has_role(Role.ADMINISTRATOR, broker.pk):
        vhost = ""
    subject = "/".join(value for name, value in names.items() if name != "vhost") or vhost
    intent = {"names": dict(names), "body": _summarize_body_for_audit(route.action, body)}
    needs = None if permission else Role.ADMINISTRATOR
    try:
        with act(
            actor,
            route.action,
            needs=needs,
            permission=permission,
            broker=broker,
            vhost=vhost,
            queues=[queue],
            subject=subject,
            intent=intent,
        ) as done:
            if route.action in _EMPTIES:
                check_no_active_replay(broker, vhost, names["name"])
                suspend_auto_scans(broker.pk, vhost, names["name"])
                suspend_collecting(broker.pk, vhost, names["name"])
            if route.action in _RECORDED:
                record_affected_object(broker, done.entry_id, route.action, {"vhost": vhost, **names})
            notes: list[str] = []
            steps = _list_steps(route.action, names, body)
            with change_access(broker, steps, done.entry_id, notes.append, author=GATEWAY):
                try:
                    answer = call()
                except ActionRefusedError:
                    delete_affected_object_records(done.entry_id, 0)
                    raise
            done.detail = " ".join((f"RabbitMQ answered {answer.status}.", *notes))
            if answer.status >= HTTPStatus.BAD_REQUEST:
                if answer.status < HTTPStatus.INTERNAL_SERVER_ERROR:
                    delete_affected_object_records(done.entry_id, 0)
                raise _FailedError(done.detail, answer)
    except _FailedError as error:
        return error.answer
    return answer


def _list_steps(action: str, names: Mapping[str, str], body: Mapping[str, Any]) -> list[Step]:
    """Return the operations that a request amounts to, as far as they can change access."""
    if action == "definitions.import":
        return list_imported_access_steps(body, names.get("vhost", ""))
    if action == "user.delete" and not names and isinstance(body.get("users"), list):
        return [Step(action, {"name": name}) for name in body["users"]]
    return [Step(action, {"exchange": body.get("exchange", ""), **names})]


class _FailedError(Exception):
    """Makes the audit log record the broker's error response as a failure. The client still gets the response."""

    def __init__(self, detail: str, answer: BrokerResponse) -> None:
        self.detail, self.answer = detail, answer
        # These come from a proxy that gave up waiting: the broker may still make the change.
        self.outcome_unknown = answer.status in {HTTPStatus.BAD_GATEWAY, HTTPStatus.GATEWAY_TIMEOUT}


def _summarize_body_for_audit(action: str, body: Mapping[str, Any]) -> dict[str, Any]:
    if action == "messages.publish":
        return {"routing_key": body.get("routing_key")}
    if action == "definitions.import":
        return {kind: len(items) for kind, items in body.items() if isinstance(items, list)}
    return dict(body)


def refuse_oversized_get(broker: Broker, vhost: str, queue: str, count: int) -> None:
    """Raise ActionRefusedError if consuming `count` messages through the management API could cause a memory alarm.

    RabbitMQ builds the whole response in memory. Raises BrokerError.
    """
    if count <= 1:
        return
    info = fetch_queue_info(broker, vhost, queue, count)
    ready = fetch_live_counts(broker, vhost, queue, info).facts.ready
    count = count if ready is None else min(count, ready)
    fitting = max(1, count_messages_that_fit(broker, info, count * _GET_COST) // _GET_COST)
    if fitting < count:
        raise ActionRefusedError(
            f"Nothing was read: getting {count:,} messages at once could cause a memory alarm on the broker. "
            f"Get at most {fitting:,} per request."
        )


def peek_via_gateway(
    actor: Actor, broker: Broker, vhost: str, queue: str, max_count: int, *, allow_policy: bool | None
) -> PeekReport:
    """Read a queue's first messages and requeue them, for a client of Warren's management API proxy.

    Raises RefusedError and NotFoundError. If the queue's messages can't be requeued safely, nothing is read and
    ActionRefusedError is raised.
    """
    try:
        facts, plan = messages.choose_peek_method(
            actor, broker, vhost, queue, max(1, max_count), allow_policy=allow_policy
        )
    except ActionRefusedError as error:
        if isinstance(error.__cause__, NotFoundError):
            raise error.__cause__ from None
        raise
    if plan.method is PeekMethod.OFFSET:
        raise ActionRefusedError(
            f"{queue} is a stream, and RabbitMQ's `get` does not support streams. "
            f"Read it with GET {API_ROOT}/brokers/{broker.pk}/queues/VHOST/NAME/messages."
        )
    if needs_policy_consent(facts):
        wording = describe_peek(plan, facts, queue)
        raise ActionRefusedError(
            f'{wording.title} {wording.detail} To allow the policy, add "allow_policy": true to the request body.'
        )
    if plan.method is PeekMethod.ARCHIVE:
        raise ActionRefusedError(
            f"Nothing was read: requeuing could push messages over the delivery limit of {queue} and destroy them. "
            "Move them to the archive on the queue's page in Warren instead."
        )
    if plan.method is not PeekMethod.RETURN:
        wording = describe_peek(plan, facts, queue)
        raise ActionRefusedError(f"{wording.title} {wording.detail}")
    if max_count == 0:
        return PeekReport(facts, plan)
    return messages.peek_at_messages(actor, broker, vhost, queue, max_count, allow_policy=allow_policy)
