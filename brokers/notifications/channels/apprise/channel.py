"""The channel for Slack, Microsoft Teams, PagerDuty and other public services, using Apprise.

Apprise makes its own HTTP requests, so Warren can't block those that go to private IP addresses. To prevent SSRF, only
services with fixed hostnames are allowed, and redirects are disabled.
"""

from collections.abc import Hashable
from typing import Annotated, override

from msgspec import Meta

from brokers.notifications.channels.apprise.responses import open_service_session
from brokers.notifications.channels.apprise.services import (
    SERVICES,
    build_apprise_client,
    find_service_origin,
    get_service_scheme,
    is_pager,
)
from brokers.notifications.channels.apprise.transport import send_with_apprise
from brokers.notifications.channels.base import DeliveryError, Settings
from brokers.notifications.channels.connection_check import get_proxy_advice
from brokers.notifications.message import Message
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http.session import ProxyError

_NAMES = ", ".join(service.name for service in SERVICES.values())
_OPSGENIE_ENDS = "Opsgenie shuts down on April 5, 2027. Move to Jira Service Management, and enter jira://KEY."
_UNTRUSTED = "If a proxy inspects TLS, set REQUESTS_CA_BUNDLE to a file with its CA certificate and restart Warren."


class Service(Settings, frozen=True, kw_only=True):
    """The settings of an Apprise channel: a service URL that includes the access tokens."""

    name = "apprise"
    label = "Chat or pager"
    summary = f"{_NAMES}."

    url: Annotated[
        str,
        Meta(
            title="URL",
            description="For Slack, Teams, Discord or Google Chat, enter the webhook URL. For other services, enter "
            "an Apprise URL, such as pagerduty://KEY, jira://KEY, tgram://BOT/CHAT or "
            "pover://USER@TOKEN.",
            max_length=4000,
            extra={"input": "secret"},
        ),
    ]

    @override
    def validate(self) -> dict[str, str]:
        if not get_service_scheme(self.url):
            return {"url": f"Enter a URL for {_NAMES}. For your own server, use a webhook or email."}
        if build_apprise_client(self.url) is None:
            return {"url": f"This {self.describe()} URL is incomplete. Copy the whole URL, including its tokens."}
        return {}

    @override
    def is_pager(self) -> bool:
        # Pushover tracks no incidents, but its URL can set an emergency priority.
        return is_pager(self.url) or get_service_scheme(self.url) == "pover"

    @override
    def get_deprecation_warning(self) -> str:
        return _OPSGENIE_ENDS if get_service_scheme(self.url) == "opsgenie" else ""

    @override
    def get_destination_of_secrets(self) -> Hashable:
        return self.url

    @override
    def describe(self) -> str:
        return SERVICES[get_service_scheme(self.url)].name

    @override
    def send(self, message: Message, key: str) -> str:
        return send_with_apprise(self.url, self.describe(), message)

    @override
    def check(self) -> None:
        """Request the service's home page, without a token, through the same proxy as Apprise."""
        try:
            with open_service_session() as session:
                session.head(find_service_origin(self.url), stream=True).close()
        except ProxyError as error:
            raise DeliveryError(error.detail) from None
        except BrokerError as error:
            advice = get_proxy_advice() | {ErrorKind.TLS_UNTRUSTED: _UNTRUSTED}
            raise DeliveryError(f"{error.detail} {advice.get(error.kind, '')}".strip()) from None
