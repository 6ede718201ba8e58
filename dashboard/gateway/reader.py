"""Calls that only read: which user asks the broker, and how much of the answer a person gets."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final

import msgspec
from django.http import Http404, HttpResponse

from brokers.rabbitmq import refusals
from brokers.rabbitmq.http import Answer, Client
from brokers.rabbitmq.management import Management
from brokers.registry.connections import acting_client, http_clients
from brokers.registry.models import Broker
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import Rights, Role
from dashboard.gateway import vhost_filter
from dashboard.gateway.answers import LIMITS, as_json, from_broker, refused
from dashboard.gateway.concurrent_calls import SharedCalls
from dashboard.gateway.routes import Needs, Route

SHARED: Final = SharedCalls()
# Warren does these itself after it has cut a list.
_PAGING: Final = frozenset({"page", "page_size", "pagination", "name", "use_regex"})
# So RabbitMQ answers a user who lacks a tag, or a permission row in the vhost.
_NOT_FOR_THIS_USER: Final = frozenset({HTTPStatus.UNAUTHORIZED, HTTPStatus.NOT_FOUND})


class _BrokerRefusedError(Exception):
    """The broker answered with an error, which the tool gets as it came."""

    def __init__(self, answer: Answer) -> None:
        self.answer = answer


@dataclass(frozen=True, slots=True)
class Reader:
    """Reads a broker for a person. `packed`: the tool takes compressed answers, so the broker may send them."""

    broker: Broker
    rights: Rights
    packed: bool

    def read(self, route: Route, names: Mapping[str, str], segments: list[str], query: dict[str, str]) -> HttpResponse:
        """Answer a call. Raises Http404, RefusedError and BrokerError."""
        if segments == ["whoami"]:
            return as_json({"name": self.rights.username, "tags": [self._tag()], "is_internal_user": True})
        if route.needs is Needs.ADMINISTER:
            if not self.rights.may(Role.ADMINISTRATOR, self.broker.pk):
                raise RefusedError("This takes the role administrator on the broker.")
            return from_broker(self._get_as(acting_client(self.broker), segments, query))
        if self.rights.sees_whole(self.broker.pk):
            return from_broker(self._get(segments, query))
        try:
            if segments == ["overview"]:
                return as_json(vhost_filter.columns([self._overview()], query)[0])
            if route.needs is Needs.SEE_ITEMS:
                return self._list(segments, query)
            if route.needs is Needs.SEE:
                self._check_vhost(segments, names)
            return as_json(vhost_filter.without_nodes(self._decoded(segments, query)))
        except _BrokerRefusedError as error:
            return from_broker(error.answer)

    def _tag(self) -> str:
        """Return the tag that a user of RabbitMQ would have who sees and may as much."""
        if self.rights.may(Role.ADMINISTRATOR, self.broker.pk):
            return "administrator"
        return "monitoring" if self.rights.sees_whole(self.broker.pk) else "management"

    def _check_vhost(self, segments: list[str], names: Mapping[str, str]) -> None:
        """Raise Http404 unless the call is about a vhost that the person sees."""
        vhost = names.get("vhost")
        if segments[0] in {"connections", "channels"} and "name" in names:
            vhost = self._decoded(segments[:2], {}).get("vhost")
        elif segments[:2] == ["stream", "connections"] and "name" in names:
            # RabbitMQ lists a connection's consumers and publishers whatever vhost the address names.
            vhost = self._decoded(segments[:4], {}).get("vhost")
        if not isinstance(vhost, str) or not self.rights.sees_vhost(self.broker.pk, vhost):
            raise Http404

    def _overview(self) -> vhost_filter.Item:
        # Without statistics a list of queues costs the broker much less. It lists no channels that way.
        cheap = {"queues": {"disable_stats": "true"}, "exchanges": {"disable_stats": "true"}}
        counts = {
            kind: len(self._items([kind], {"columns": "name", **cheap.get(kind, {})})) for kind in vhost_filter.COUNTED
        }
        return vhost_filter.overview(self._decoded(["overview"], {}), self._items(["vhosts"], {}), counts)

    def _list(self, segments: list[str], query: dict[str, str]) -> HttpResponse:
        """Return a list without the vhosts that the person does not see, and paged by what is left."""
        items = self._items(segments, {name: value for name, value in query.items() if name not in _PAGING})
        if "page" not in query:
            return as_json(vhost_filter.columns(items, query))
        try:
            return as_json(vhost_filter.page(items, query))
        except ValueError as error:
            return refused(HTTPStatus.BAD_REQUEST, "bad_request", str(error))

    def _items(self, segments: list[str], query: dict[str, str]) -> list[vhost_filter.Item]:
        kind = segments[-1]
        if "columns" in query:
            query = {**query, "columns": f"{query['columns']},name,{vhost_filter.vhost_column(kind)}"}
        return vhost_filter.items(self._decoded(segments, query), kind, self.rights.vhost_test(self.broker.pk))

    def _decoded(self, segments: list[str], query: dict[str, str]) -> Any:
        answer = self._get(segments, query)
        if answer.status != HTTPStatus.OK:
            raise _BrokerRefusedError(answer)
        with refusals.decoding(answer, http_clients(self.broker).endpoint):
            return msgspec.json.decode(answer.body)

    def _get(self, segments: list[str], query: dict[str, str]) -> Answer:
        """Ask as the watching user, and as the acting one where that is not enough: in a new vhost, say."""
        acting, watching = acting_client(self.broker), http_clients(self.broker).patient
        answer = self._get_as(watching, segments, query)
        if answer.status in _NOT_FOR_THIS_USER and acting is not watching:
            second = self._get_as(acting, segments, query)
            return answer if second.status == HTTPStatus.UNAUTHORIZED else second
        return answer

    def _get_as(self, client: Client, segments: list[str], query: dict[str, str]) -> Answer:
        return SHARED.get(
            (client, tuple(segments), tuple(sorted(query.items())), self.packed),
            lambda: Management(client.endpoint, client=client).get(segments, query, LIMITS, packed=self.packed),
        )
