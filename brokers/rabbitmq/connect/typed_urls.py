"""Completes a management URL that a user typed without a scheme, or pasted from the management UI."""

import re
from urllib.parse import urlsplit

from brokers.rabbitmq.endpoint import DEFAULT_PORTS
from brokers.rabbitmq.node_addresses import is_loopback

_UI_PAGE = re.compile(r"(/index\.html(#.*)?|/#/.*|/api/overview)$")
_SCHEMES = {80: "http", 443: "https", **{port: scheme for scheme, port in DEFAULT_PORTS.items()}}


def complete_management_url(text: str) -> str:
    """Remove the UI's page and add a missing scheme. The result still needs validation.

    To protect the password, the scheme is https unless the host is local or the port is a standard plain HTTP port.
    Warren doesn't try https and then fall back, because anyone on the network could force the fallback.
    """
    text = _UI_PAGE.sub("", text)
    if not text or re.match(r"[A-Za-z][\w+.-]*:/|https?//", text):
        return text
    try:
        parts = urlsplit(f"//{text}")
        scheme = _SCHEMES.get(parts.port or 0) or ("http" if is_loopback(parts.hostname or "") else "https")
    except ValueError:
        scheme = "https"  # validation reports the invalid host or port
    return f"{scheme}://{text}"
