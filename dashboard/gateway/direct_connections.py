"""Names of direct connections, such as those of shovels, contain a node's name: `<rabbit@host.1798280521.2525.0>`.

Users who see only some vhosts get an alias for the node, and can use the name with that alias in later requests.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Final

from django.utils.crypto import salted_hmac

# A channel's name has its number after the connection's name.
_NAME: Final = re.compile(r"<(?P<node>[^<>\s]+?)(?P<rest>\.\d+\.\d+\.\d+>(?: \(\d+\))?)")
_ALIAS: Final = re.compile(r"node-[0-9a-f]{12}")


def hide_node(name: str) -> str:
    """Return a connection or channel name with an alias in place of the node. Other names are unchanged."""
    match = _NAME.fullmatch(name)
    return f"<{_alias(match['node'])}{match['rest']}" if match and "@" in match["node"] else name


def restore_node(name: str, read_nodes: Callable[[], Iterable[str]]) -> str:
    """Reverse `hide_node`. The node names are read only if the name contains an alias."""
    match = _NAME.fullmatch(name)
    if match is None or not _ALIAS.fullmatch(match["node"]):
        return name
    return next((f"<{node}{match['rest']}" for node in read_nodes() if _alias(node) == match["node"]), name)


def _alias(node: str) -> str:
    return f"node-{salted_hmac(__name__, node, algorithm='sha256').hexdigest()[:12]}"
