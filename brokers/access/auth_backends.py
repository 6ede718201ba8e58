"""Finds the external auth backends of a broker, whose decisions Warren can't query."""

import msgspec

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import NodeDetail
from brokers.registry.models import BrokerObject

_BACKENDS = {
    "rabbitmq_auth_backend_oauth2": "OAuth 2",
    "rabbitmq_auth_backend_ldap": "LDAP",
    "rabbitmq_auth_backend_http": "HTTP",
}


def list_external_auth_backends(broker_id: int) -> tuple[str, ...]:
    """Return the external auth backends whose plugins are enabled on any node."""
    nodes = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.NODE, gone_ms=None)
    details = [msgspec.json.decode(bytes(row), type=NodeDetail) for row in nodes.values_list("detail", flat=True)]
    plugins = {plugin for detail in details for plugin in detail.plugins}
    return tuple(words for plugin, words in _BACKENDS.items() if plugin in plugins)
