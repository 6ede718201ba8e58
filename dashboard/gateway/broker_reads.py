"""Reads from a broker as the monitoring user, and as the management user where the monitoring user has no access."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any, Final

import msgspec

from brokers.rabbitmq import refusals
from brokers.rabbitmq.http import Answer, Client
from brokers.rabbitmq.management import Management
from brokers.registry.connections import unsealed_clients
from brokers.registry.models import Broker
from dashboard.gateway import vhost_filter
from dashboard.gateway.answers import LIMITS
from dashboard.gateway.concurrent_calls import SharedCalls

SHARED: Final = SharedCalls()
# RabbitMQ's response to a user who lacks a tag, or a permission row in the vhost.
_NO_ACCESS: Final = frozenset({HTTPStatus.UNAUTHORIZED, HTTPStatus.NOT_FOUND})
# Without any error, these lists omit vhosts in which the user has no permission row. Administrators get all vhosts.
_LISTED_BY_ROW: Final = frozenset({"queues", "exchanges", "bindings", "policies", "operator-policies"})
# These do so even if the URL names the vhost, and the list of shovels even for administrators.
LINK_LISTS: Final = frozenset({"shovels", "federation-links"})
_WITHOUT_STATISTICS: Final = {"disable_stats": "true"}


class BrokerResponseError(Exception):
    """The broker returned an error, which the client gets unchanged."""

    def __init__(self, answer: Answer) -> None:
        self.answer = answer


@dataclass(frozen=True, slots=True)
class BrokerReads:
    """GET requests to one broker. `packed` allows compressed responses.

    Every method raises BrokerError. All but `get_as_management_user` may raise BrokerResponseError and BadPageError.
    """

    broker: Broker
    packed: bool = True

    def get(self, segments: list[str], query: Mapping[str, str]) -> Answer:
        """Return everything that Warren's users on the broker can read at this path."""
        clients = unsealed_clients(self.broker)
        monitoring, management = clients.patient, clients.acting
        if management is monitoring:
            return self._signed_in_get(monitoring, segments, query)
        if segments[0] in LINK_LISTS:
            return self._merge(monitoring, management, segments, query)
        if _is_listed_by_row(segments) and self._misses_vhosts(monitoring, management):
            if self._is_administrator(management):
                return self._signed_in_get(management, segments, query)
            return self._merge(monitoring, management, segments, query)
        answer = self._get(monitoring, segments, query)
        if answer.status in _NO_ACCESS:
            second = self._get(management, segments, query)
            if second.status != HTTPStatus.UNAUTHORIZED:
                return second
        check_sign_in(monitoring, answer)
        return answer

    def get_as_management_user(self, segments: list[str], query: Mapping[str, str]) -> Answer:
        """Return what only an administrator of the broker can read."""
        return self._signed_in_get(unsealed_clients(self.broker).acting, segments, query)

    def get_json(self, segments: list[str], query: Mapping[str, str]) -> Any:
        """Return the decoded body of `get`."""
        return self.decode(self.get(segments, query))

    def decode(self, answer: Answer) -> Any:
        """Return the decoded body of a successful response."""
        if answer.status != HTTPStatus.OK:
            raise BrokerResponseError(answer)
        with refusals.decoding(answer, unsealed_clients(self.broker).endpoint):
            return msgspec.json.decode(answer.body)

    def _misses_vhosts(self, monitoring: Client, management: Client) -> bool:
        """Return whether the management user knows a vhost that the monitoring user's lists omit."""
        vhosts = self._get(management, ["vhosts"], {"columns": "name", **_WITHOUT_STATISTICS})
        if vhosts.status != HTTPStatus.OK:
            return False
        # Every vhost has exchanges, and a monitoring user can't read its own permissions.
        exchanges = self._get(monitoring, ["exchanges"], {"columns": "vhost", **_WITHOUT_STATISTICS})
        listed = {item.get("vhost") for item in self.decode(exchanges)} if exchanges.status == HTTPStatus.OK else set()
        return any(vhost.get("name") not in listed for vhost in self.decode(vhosts))

    def _is_administrator(self, client: Client) -> bool:
        return "administrator" in tags_of(self.decode(self._get(client, ["whoami"], {})))

    def _merge(self, monitoring: Client, management: Client, segments: list[str], query: Mapping[str, str]) -> Answer:
        """Return the monitoring user's list plus the vhosts that only the management user gets, sorted and paged."""
        whole = vhost_filter.unpaged(query, "vhost")
        answers = [self._get(client, segments, whole) for client in (monitoring, management)]
        successful = [answer for answer in answers if answer.status == HTTPStatus.OK]
        if not successful:
            check_sign_in(monitoring, answers[0])
            return answers[0]
        items: list[vhost_filter.Item] = []
        for answer in successful:
            listed = {item.get("vhost") for item in items}
            items += [item for item in self.decode(answer) if item.get("vhost") not in listed]
        body = vhost_filter.requested_part(vhost_filter.sort(items, query), query)
        return replace(successful[0], body=msgspec.json.encode(body))

    def _signed_in_get(self, client: Client, segments: list[str], query: Mapping[str, str]) -> Answer:
        answer = self._get(client, segments, query)
        check_sign_in(client, answer)
        return answer

    def _get(self, client: Client, segments: list[str], query: Mapping[str, str]) -> Answer:
        return SHARED.get(
            (client, tuple(segments), tuple(sorted(query.items())), self.packed),
            lambda: Management(client.endpoint, client=client).get(segments, dict(query), LIMITS, packed=self.packed),
        )


def check_sign_in(client: Client, answer: Answer) -> None:
    """Raise BrokerError if a 401 means that Warren can't sign in. Passed on, it would blame the client's token."""
    if answer.status == HTTPStatus.UNAUTHORIZED:
        Management(client.endpoint, client=client).whoami()


def tags_of(user: Mapping[str, Any]) -> set[str]:
    """Return a user's tags, which RabbitMQ accepts and returns as a list or as comma-separated text."""
    tags = user.get("tags") or ()
    return {str(tag).strip() for tag in (tags if isinstance(tags, list | tuple) else str(tags).split(","))}


def _is_listed_by_row(segments: list[str]) -> bool:
    if len(segments) == 1:
        return segments[0] in _LISTED_BY_ROW
    return segments == ["queues", "detailed"] or (segments[0] == "users" and segments[2:] == ["queues"])
