"""Checks the OAuth 2 token during the connection test."""

from urllib.parse import urlsplit

from brokers.core import clock
from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck
from brokers.rabbitmq.endpoint import Endpoint, format_host_port
from brokers.rabbitmq.http.client import get_token_cache
from brokers.rabbitmq.http.oauth import get_token_expiry
from brokers.rabbitmq.http.sign_in_errors import build_token_rejected_error
from brokers.rabbitmq.node_addresses import is_loopback


def check_oauth_token(endpoint: Endpoint) -> ConnectionCheck:
    """Check that the OAuth 2 provider issues a token, or that a static token hasn't expired. Raises BrokerError."""
    client = endpoint.oauth_client
    if client is None:
        return _check_static_token_expiry(endpoint)
    seconds = get_token_cache(client).renew().lifetime_s
    lifetime = f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:,.0f} minutes"
    detail = (
        f"{format_host_port(client.url)} issued a token that is valid for {lifetime}. Warren renews it automatically."
    )
    parts = urlsplit(client.url)
    if parts.scheme == "https" or is_loopback(parts.hostname or ""):
        return ConnectionCheck("Token", CheckStatus.OK, detail)
    remedy = "Unless you trust the network, use an https:// token URL."
    return ConnectionCheck("Token", CheckStatus.WARNING, f"{detail} The client secret is sent unencrypted.", remedy)


def _check_static_token_expiry(endpoint: Endpoint) -> ConnectionCheck:
    expiry = get_token_expiry(endpoint.token)
    if expiry is None:
        return ConnectionCheck("Token", CheckStatus.OK, "The token does not state an expiry time.")
    if expiry <= clock.now():
        raise build_token_rejected_error(endpoint.address, endpoint.token)
    return ConnectionCheck(
        "Token",
        CheckStatus.WARNING,
        f"The token expires on {expiry:%Y-%m-%d at %H:%M} UTC, and monitoring stops then.",
        "Use OAuth 2 client credentials so that Warren renews the token.",
    )
