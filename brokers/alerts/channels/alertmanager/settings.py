"""What a channel to Prometheus Alertmanager needs to know."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Annotated

from msgspec import Meta

from brokers.alerts.channels.base import Authorities, Settings
from brokers.alerts.channels.checks import authority_problem, origin, url_problem


class Alertmanager(Settings, frozen=True, kw_only=True):
    """Where Alertmanager is, and how to sign in there."""

    url: Annotated[str, Meta(title="URL", description="Such as http://alertmanager.example.org:9093.", max_length=2000)]
    username: Annotated[str, Meta(title="Username", description="Optional.", max_length=255)] = ""
    password: Annotated[str, Meta(title="Password", max_length=1000, extra={"secret": True})] = ""
    ca_pem: Authorities = ""


def problems(settings: Alertmanager) -> dict[str, str]:
    """Return a sentence for each field that can't be used."""
    errors = {
        "url": url_problem(settings.url)
        or ("Remove the query string or fragment from the URL." if {"?", "#"} & {*settings.url} else ""),
        "username": "Enter the username." if settings.password and not settings.username else "",
        "password": "Enter the password." if settings.username and not settings.password else "",
        "ca_pem": authority_problem(settings.ca_pem),
    }
    return {name: sentence for name, sentence in errors.items() if sentence}


def place(settings: Alertmanager) -> Hashable:
    """Return where the password goes, and how hidden."""
    return origin(settings.url), settings.ca_pem


def describe(settings: Alertmanager) -> str:
    """Name its address."""
    return settings.url
