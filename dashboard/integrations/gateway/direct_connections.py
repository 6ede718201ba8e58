"""Hides RabbitMQ node names from users whose access is limited to some vhosts.

A direct connection, such as a shovel's, has a name that includes its node: `<rabbit@host.1798280521.2525.0>`. In
responses, the node is replaced with an alias. In requests, the alias is translated back.
"""

import re
from collections.abc import Callable, Iterable
from typing import Final

from django.utils.crypto import salted_hmac

# A channel's name has its number after the connection's name.
_NAME: Final = re.compile(r"<(?P<node>[^<>\s]+?)(?P<rest>\.\d+\.\d+\.\d+>(?: \(\d+\))?)")
_ALIAS: Final = re.compile(r"node-[0-9a-f]{12}")

# Clients see the names that are derived from this salt, so it must not change.
_SALT = "dashboard.gateway.direct_connections"


def replace_node_name_with_alias(name: str) -> str:
    """A connection or channel name that contains no node name is returned unchanged."""
    match = _NAME.fullmatch(name)
    return f"<{_compute_node_alias(match['node'])}{match['rest']}" if match and "@" in match["node"] else name


def replace_alias_with_node_name(name: str, read_nodes: Callable[[], Iterable[str]]) -> str:
    """`read_nodes` returns the broker's node names. It is called only if `name` contains an alias."""
    match = _NAME.fullmatch(name)
    if match is None or not _ALIAS.fullmatch(match["node"]):
        return name
    return next(
        (f"<{node}{match['rest']}" for node in read_nodes() if _compute_node_alias(node) == match["node"]), name
    )


def _compute_node_alias(node: str) -> str:
    return f"node-{salted_hmac(_SALT, node, algorithm='sha256').hexdigest()[:12]}"
