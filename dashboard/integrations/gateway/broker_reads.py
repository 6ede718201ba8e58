"""Sends the gateway's read requests to a broker.

Warren signs in to RabbitMQ as its monitoring user. If access is denied, it retries as its management user.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any, Final

import msgspec

from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import BrokerResponse, Client
from brokers.rabbitmq.management.client import Management
from brokers.registry.connections import get_http_clients_or_raise
from brokers.registry.models import Broker
from dashboard.integrations.gateway import vhost_filter
from dashboard.integrations.gateway.concurrent_calls import RequestDeduplicator
from dashboard.integrations.gateway.responses import LIMITS

SHARED: Final = RequestDeduplicator()
# RabbitMQ's response to a user who lacks a tag, or a permission row in the vhost.
_NO_ACCESS: Final = frozenset({HTTPStatus.UNAUTHORIZED, HTTPStatus.NOT_FOUND})
# Without any error, these lists omit vhosts in which the user has no permission row. Administrators get all vhosts.
_LISTED_BY_ROW: Final = frozenset({"queues", "exchanges", "bindings", "policies", "operator-policies"})
# These lists omit such vhosts even if the URL names the vhost. The shovel list does so even for administrators.
LINK_LISTS: Final = frozenset({"shovels", "federation-links"})
_WITHOUT_STATISTICS: Final = {"disable_stats": "true"}


class BrokerResponseError(Exception):
    """Raised if the broker returns an error response. The gateway forwards that response to the client unchanged."""

    def __init__(self, answer: BrokerResponse) -> None:
        self.answer = answer


@dataclass(frozen=True, slots=True)
class ManagementApiReader:
    """Sends GET requests to a broker's management API.

    If `packed` is true, the broker is allowed to compress its responses. The methods can raise BrokerError,
    BrokerResponseError or BadPageError.
    """

    broker: Broker
    packed: bool = True

    def get(self, segments: list[str], query: Mapping[str, str]) -> BrokerResponse:
        """Send the request as the monitoring user if that user has access, and otherwise as the management user."""
        clients = get_http_clients_or_raise(self.broker)
        monitoring, management = clients.patient, clients.acting
        if management is monitoring:
            return self._fetch_and_check_credentials(monitoring, segments, query)
        if segments[0] in LINK_LISTS:
            return self._fetch_list_as_both_users(monitoring, management, segments, query)
        if _is_listing_filtered_by_vhost_access(segments) and self._can_management_user_see_more_vhosts(
            monitoring, management
        ):
            if self._is_administrator(management):
                return self._fetch_and_check_credentials(management, segments, query)
            return self._fetch_list_as_both_users(monitoring, management, segments, query)
        answer = self._fetch_with_deduplication(monitoring, segments, query)
        if answer.status in _NO_ACCESS:
            second = self._fetch_with_deduplication(management, segments, query)
            if second.status != HTTPStatus.UNAUTHORIZED:
                return second
        check_credentials_after_401(monitoring, answer)
        return answer

    def get_as_management_user(self, segments: list[str], query: Mapping[str, str]) -> BrokerResponse:
        """Send a GET request as Warren's management user, for endpoints that require the administrator tag."""
        return self._fetch_and_check_credentials(get_http_clients_or_raise(self.broker).acting, segments, query)

    def get_json(self, segments: list[str], query: Mapping[str, str]) -> Any:
        return self.decode_json(self.get(segments, query))

    def decode_json(self, answer: BrokerResponse) -> Any:
        """Return the decoded body of a successful response."""
        if answer.status != HTTPStatus.OK:
            raise BrokerResponseError(answer)
        with response_errors.translate_decode_errors(answer, get_http_clients_or_raise(self.broker).endpoint):
            return msgspec.json.decode(answer.body)

    def _can_management_user_see_more_vhosts(self, monitoring: Client, management: Client) -> bool:
        vhosts = self._fetch_with_deduplication(management, ["vhosts"], {"columns": "name", **_WITHOUT_STATISTICS})
        if vhosts.status != HTTPStatus.OK:
            return False
        # Every vhost has exchanges, and a monitoring user can't read its own permissions.
        exchanges = self._fetch_with_deduplication(
            monitoring, ["exchanges"], {"columns": "vhost", **_WITHOUT_STATISTICS}
        )
        listed = (
            {item.get("vhost") for item in self.decode_json(exchanges)} if exchanges.status == HTTPStatus.OK else set()
        )
        return any(vhost.get("name") not in listed for vhost in self.decode_json(vhosts))

    def _is_administrator(self, client: Client) -> bool:
        return "administrator" in parse_user_tags(
            self.decode_json(self._fetch_with_deduplication(client, ["whoami"], {}))
        )

    def _fetch_list_as_both_users(
        self, monitoring: Client, management: Client, segments: list[str], query: Mapping[str, str]
    ) -> BrokerResponse:
        """Merge both users' lists, because they may see different vhosts. Then sort and paginate as `query` says."""
        whole = vhost_filter.build_unpaged_query(query, "vhost")
        answers = [self._fetch_with_deduplication(client, segments, whole) for client in (monitoring, management)]
        successful = [answer for answer in answers if answer.status == HTTPStatus.OK]
        if not successful:
            check_credentials_after_401(monitoring, answers[0])
            return answers[0]
        items: list[vhost_filter.Item] = []
        for answer in successful:
            listed = {item.get("vhost") for item in items}
            items += [item for item in self.decode_json(answer) if item.get("vhost") not in listed]
        body = vhost_filter.paginate_and_select_columns(vhost_filter.sort_items(items, query), query)
        return replace(successful[0], body=msgspec.json.encode(body))

    def _fetch_and_check_credentials(
        self, client: Client, segments: list[str], query: Mapping[str, str]
    ) -> BrokerResponse:
        answer = self._fetch_with_deduplication(client, segments, query)
        check_credentials_after_401(client, answer)
        return answer

    def _fetch_with_deduplication(
        self, client: Client, segments: list[str], query: Mapping[str, str]
    ) -> BrokerResponse:
        return SHARED.get(
            (client, tuple(segments), tuple(sorted(query.items())), self.packed),
            lambda: Management(client.endpoint, client=client).get(segments, dict(query), LIMITS, packed=self.packed),
        )


def check_credentials_after_401(client: Client, answer: BrokerResponse) -> None:
    """If the broker responded with 401, check Warren's RabbitMQ credentials, and raise BrokerError if they are wrong.

    Such a 401 must not be forwarded, because the caller would think that its own API token is invalid.
    """
    if answer.status == HTTPStatus.UNAUTHORIZED:
        Management(client.endpoint, client=client).whoami()


def parse_user_tags(user: Mapping[str, Any]) -> set[str]:
    """Return a RabbitMQ user's tags as a set. The input may have them as a list or as a comma-separated string."""
    tags = user.get("tags") or ()
    return {str(tag).strip() for tag in (tags if isinstance(tags, list | tuple) else str(tags).split(","))}


def _is_listing_filtered_by_vhost_access(segments: list[str]) -> bool:
    if len(segments) == 1:
        return segments[0] in _LISTED_BY_ROW
    return segments == ["queues", "detailed"] or (segments[0] == "users" and segments[2:] == ["queues"])
