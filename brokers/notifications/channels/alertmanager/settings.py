"""Settings for an Alertmanager channel."""

import re
from collections.abc import Hashable
from typing import Annotated

from msgspec import Meta

from brokers.notifications.channels.base import Authorities, Settings
from brokers.notifications.channels.checks import get_ca_certificate_error, get_url_error, get_url_origin

MAX_URLS = 10
_SEPARATOR = re.compile(r"[\s,]*\n[\s,]*|[\s,]+(?=https?://)")


class Alertmanager(Settings, frozen=True, kw_only=True):
    """Alertmanager's URLs and credentials."""

    url: Annotated[
        str,
        Meta(
            title="URLs",
            description="Enter one URL per line, such as http://alertmanager.example.org:9093. For an Alertmanager "
            "cluster, enter the URL of each instance. Don’t use a load balancer.",
            max_length=2000 * MAX_URLS,
            extra={"long": True},
        ),
    ]
    username: Annotated[str, Meta(title="Username", description="Optional.", max_length=255)] = ""
    password: Annotated[str, Meta(title="Password", max_length=1000, extra={"secret": True})] = ""
    ca_pem: Authorities = ""

    @property
    def urls(self) -> list[str]:
        """The URLs of all Alertmanager instances, split from the `url` setting."""
        return list(dict.fromkeys(_SEPARATOR.split(self.url.strip(", \n"))))


def validate_settings(settings: Alertmanager) -> dict[str, str]:
    """Return an error message for each invalid field."""
    errors = {
        "url": _get_url_list_error(settings.urls),
        "username": "Enter the username." if settings.password and not settings.username else "",
        "password": "Enter the password." if settings.username and not settings.password else "",
        "ca_pem": get_ca_certificate_error(settings.ca_pem),
    }
    return {name: detail for name, detail in errors.items() if detail}


def _get_url_list_error(urls: list[str]) -> str:
    if len(urls) > MAX_URLS:
        return f"Enter at most {MAX_URLS} URLs."
    for number, url in enumerate(urls, 1):
        problem = get_url_error(url) or (
            "Remove the query string or fragment from the URL." if {*"?#"} & {*url} else ""
        )
        if problem:
            return f"URL {number}: {problem}" if len(urls) > 1 else problem
    return ""


def get_destination_of_secrets(settings: Alertmanager) -> Hashable:
    """Return the settings that determine who receives the password: URL origins and CA certificates."""
    return frozenset(map(get_url_origin, settings.urls)), settings.ca_pem


def describe_destination(settings: Alertmanager) -> str:
    return ", ".join(settings.urls)
