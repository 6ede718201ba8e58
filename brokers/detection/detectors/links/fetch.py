"""Lists a broker's shovels and federation links, without requests that are known to fail."""

from collections.abc import Callable
from typing import Final

from brokers.core.clock import MINUTE_MS
from brokers.detection.clients.reading import get_api, load_release
from brokers.detection.detector import Context
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import ResponseError
from brokers.rabbitmq.management.client import NO_SUCH_ADDRESS, Management
from brokers.rabbitmq.management.links import Link, ShovelParameter, build_federation_links, build_shovel_links
from brokers.registry.connections import get_management_user_client
from brokers.registry.details import NodeDetail
from brokers.status.details import decode_object_detail

_RETRY_MS: Final = 10 * MINUTE_MS
_UNAVAILABLE: Final = NO_SUCH_ADDRESS | {401, 403}
_PARAMETERS: Final = "parameters"


class LinkReader:
    """`refused_ms` records when each list turned out to be unavailable, and is updated in place."""

    def __init__(self, context: Context, refused_ms: dict[str, int]) -> None:
        self._context = context
        self._refused_ms = refused_ms
        nodes = context.snapshot.table(Kind.NODE).objects
        self._plugins = {name for node in nodes for name in decode_object_detail(node.detail, NodeDetail).plugins}

    def fetch_shovels(self) -> list[Link] | None:
        """Return None if the broker doesn't list shovels. Raises BrokerError."""
        statuses = self._fetch_from_plugin("rabbitmq_shovel_management", Management.list_shovels)
        if statuses is None:
            return None
        parameters = self._fetch_if_available(_PARAMETERS, self._fetch_parameters)
        return build_shovel_links(statuses, parameters or ())

    def may_omit_failed_shovels(self) -> bool:
        """RabbitMQ 3.13 to 4.1 drop the status of a shovel that can't connect, which leaves only its definition."""
        return bool(self._refused_ms.get(_PARAMETERS)) and (3, 13) <= load_release(self._context.broker) < (4, 2)

    def fetch_federation_links(self) -> list[Link] | None:
        """Return None if the broker doesn't list federation links. Raises BrokerError."""
        statuses = self._fetch_from_plugin("rabbitmq_federation_management", Management.list_federation_links)
        return None if statuses is None else build_federation_links(statuses)

    def _fetch_parameters(self) -> list[ShovelParameter] | None:
        client = get_management_user_client(self._context.broker)
        api = Management(client.endpoint, client=client)
        # RabbitMQ logs each denied request.
        if self._refused_ms.get(_PARAMETERS) != 0 and not api.whoami().tag_set & {"policymaker", "administrator"}:
            return None
        return api.list_declared_shovels()

    def _fetch_from_plugin[T](self, plugin: str, fetch: Callable[[Management], list[T]]) -> list[T] | None:
        if self._plugins and plugin not in self._plugins:
            return None
        # While a node starts, the API responds before the plugin has added its routes.
        retry_ms = MINUTE_MS if self._plugins else _RETRY_MS
        return self._fetch_if_available(plugin, lambda: fetch(get_api(self._context.broker)), retry_ms)

    def _fetch_if_available[T](
        self, name: str, fetch: Callable[[], list[T] | None], retry_ms: int = _RETRY_MS
    ) -> list[T] | None:
        if 0 <= self._context.now_ms - self._refused_ms.get(name, 0) < retry_ms:
            return None
        try:
            items = fetch()
        except ResponseError as error:
            if error.status not in _UNAVAILABLE:
                raise
            items = None
        self._refused_ms[name] = self._context.now_ms if items is None else 0
        return items
