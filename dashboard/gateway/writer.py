"""Requests that change a broker."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final

from django.http import Http404, HttpRequest, HttpResponse

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.http import Answer
from brokers.rabbitmq.management import Management, api_url
from brokers.rabbitmq.operations.calls import OutcomeUnknownError, may_have_arrived
from brokers.registry.connections import unsealed_clients
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor
from dashboard.acting import gateway as acting
from dashboard.acting.monitoring_access import grant_monitoring_access
from dashboard.gateway.answers import LIMITS, as_json, from_broker
from dashboard.gateway.broker_reads import SHARED, check_sign_in
from dashboard.gateway.direct_connections import hide_node
from dashboard.gateway.messages import as_api_json
from dashboard.gateway.own_users import refuse_lockout
from dashboard.gateway.request_body import read_fields, read_upload
from dashboard.gateway.routes import Needs, Route

_REQUEUES: Final = frozenset({"ack_requeue_true", "reject_requeue_true"})


@dataclass(frozen=True, slots=True)
class Writer:
    """Changes a broker for a user."""

    request: HttpRequest
    actor: Actor
    broker: Broker

    def write(self, route: Route, names: Mapping[str, str], segments: list[str], body: bytes) -> HttpResponse:
        """Pass a request on as an audited operation. Raises Http404, RefusedError, ActRefusedError and BrokerError."""
        vhost = names.get("vhost", "")
        if route.needs is Needs.CLOSE and "name" in names:
            vhost = self._vhost_of_connection(names["name"])
            if not self.actor.rights.sees_whole(self.broker.pk):
                # The user can read their own audit log entry.
                names = {**names, "name": hide_node(names["name"])}
        if vhost and not self.actor.rights.sees_vhost(self.broker.pk, vhost):
            raise Http404
        if route.action == "definitions.import" and self.request.content_type == "multipart/form-data":
            body = read_upload(self.request, body)
        fields = read_fields(body, required=self.request.method != "DELETE")
        if route.action == "messages.get" and str(fields.get("ackmode")) in _REQUEUES:
            peeked = acting.look(self.actor, self.broker, vhost, names["name"], _number(fields.get("count")) or 1)
            return as_json(as_api_json(peeked, str(fields.get("encoding", "auto")), _number(fields.get("truncate"))))
        created: list[str] = []

        def call() -> Answer:
            refuse_lockout(self.broker, route.action, names, fields)
            imported = _imported_vhosts(fields) if route.action == "definitions.import" and not vhost else set()
            missing = imported - self._vhosts() if imported else set()
            answer = self._send(segments, body)
            if route.action == "vhost.set" and answer.status == HTTPStatus.CREATED:
                created.append(vhost)
            elif answer.status < HTTPStatus.MULTIPLE_CHOICES:
                created.extend(sorted(missing))
            return answer

        try:
            answer = acting.change(self.actor, self.broker, route, vhost, names, fields, call)
            # RabbitMQ's response has no place for a warning. A failure is in the audit log.
            grant_monitoring_access(self.actor, self.broker, created)
        finally:
            SHARED.changed()
        return from_broker(answer)

    def _send(self, segments: list[str], body: bytes) -> Answer:
        request, client = self.request, unsealed_clients(self.broker).acting
        try:
            answer = client.request(
                request.method or "",
                api_url(client.endpoint, segments, request.GET.dict()),
                body=body or None,
                accept="*/*",
                limits=LIMITS,
                headers={"X-Reason": request.headers["X-Reason"]} if "X-Reason" in request.headers else None,
            )
        except BrokerError as error:
            if may_have_arrived(error):
                raise OutcomeUnknownError(error) from error
            raise
        check_sign_in(client, answer)
        return answer

    def _vhost_of_connection(self, name: str) -> str:
        clients = unsealed_clients(self.broker)
        return Management(clients.endpoint, client=clients.management).connection(name).vhost or ""

    def _vhosts(self) -> set[str]:
        client = unsealed_clients(self.broker).acting
        return {vhost.name for vhost in Management(client.endpoint, client=client).vhosts()}


def _imported_vhosts(definitions: Mapping[str, Any]) -> set[str]:
    vhosts = definitions.get("vhosts")
    listed = vhosts if isinstance(vhosts, list) else []
    return {str(vhost.get("name")) for vhost in listed if isinstance(vhost, dict)}


def _number(value: object) -> int | None:
    """Return a whole number, which rabbitmqadmin sends as text."""
    return int(str(value)[:9]) if str(value).isdecimal() else None
