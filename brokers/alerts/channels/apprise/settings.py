"""What a channel to a public service needs to know."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Annotated

from msgspec import Meta

from brokers.alerts.channels.apprise.services import SERVICES, open_service, service_of
from brokers.alerts.channels.base import Settings


class Service(Settings, frozen=True, kw_only=True):
    """The address of a service, with its tokens."""

    url: Annotated[
        str,
        Meta(
            title="URL",
            description="The webhook URL from Slack, Teams, Discord or Google Chat, or an Apprise URL such "
            "as pagerduty://KEY, opsgenie://KEY, tgram://BOT/CHAT, pover://USER@TOKEN.",
            max_length=4000,
            extra={"secret": True},
        ),
    ]


def problems(service: Service) -> dict[str, str]:
    """Return a sentence where the address can't be used."""
    if not service.url:
        return {"url": "Enter a URL."}
    scheme = service_of(service.url)
    if not scheme:
        names = ", ".join(service.name for service in SERVICES.values())
        return {"url": f"Enter a URL for {names}. For your own server, use a webhook or email."}
    if open_service(service.url) is None:
        return {"url": f"This {SERVICES[scheme].name} URL is incomplete. Copy the whole URL, including its tokens."}
    return {}


def place(service: Service) -> Hashable:
    """Return where the secret goes: it is the address itself."""
    return service.url


def describe(service: Service) -> str:
    """Name the service."""
    return SERVICES[service_of(service.url)].name
