"""Checks whether a chat or pager service is reachable, without sending a notification or a token."""

from urllib.parse import urlsplit

from brokers.notifications.channels.apprise.responses import open_service_session
from brokers.notifications.channels.apprise.services import get_service_scheme
from brokers.notifications.channels.apprise.settings import Service
from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.connection_check import get_proxy_advice
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http.session import ProxyError

# For the Apprise URLs that have no host.
ORIGINS = {
    "slack": "https://hooks.slack.com",
    "pagerduty": "https://events.pagerduty.com",
    "jira": "https://api.atlassian.com",
    "opsgenie": "https://api.opsgenie.com",
    "tgram": "https://api.telegram.org",
    "discord": "https://discord.com",
    "pover": "https://api.pushover.net",
    "gchat": "https://chat.googleapis.com",
    "webex": "https://api.ciscospark.com",
}
_EU_ORIGINS = {"pagerduty": "https://events.eu.pagerduty.com", "opsgenie": "https://api.eu.opsgenie.com"}
_UNTRUSTED = "If a proxy inspects TLS, set REQUESTS_CA_BUNDLE to a file with its CA certificate and restart Warren."


def check_service(service: Service) -> None:
    """Request the service's home page, through the same proxy as Apprise. Raises DeliveryError."""
    try:
        with open_service_session() as session:
            session.head(find_service_origin(service.url), stream=True).close()
    except ProxyError as error:
        raise DeliveryError(error.detail) from None
    except BrokerError as error:
        advice = get_proxy_advice() | {ErrorKind.TLS_UNTRUSTED: _UNTRUSTED}
        raise DeliveryError(f"{error.detail} {advice.get(error.kind, '')}".strip()) from None


def find_service_origin(url: str) -> str:
    """Return the origin that receives the notifications for a valid service URL."""
    scheme = get_service_scheme(url)
    if scheme not in ORIGINS or url.lower().startswith("https:"):
        return f"https://{urlsplit(url).hostname}"
    return _EU_ORIGINS[scheme] if scheme in _EU_ORIGINS and "region=eu" in url.lower() else ORIGINS[scheme]
