"""The ASGI application: pages and API over HTTP, live figures over a websocket."""

from __future__ import annotations

import gc
import os
from importlib import import_module
from typing import Any

from channels.routing import ProtocolTypeRouter, URLRouter
from channels.security.websocket import OriginValidator, WebsocketDenier
from channels.sessions import CookieMiddleware
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.signals import request_finished
from django.db import connections
from django.urls import path, re_path

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "dashboard.settings")

_pages = get_asgi_application()

from brokers.decoders import prepare_decoders  # noqa: E402 # models can be imported only now
from dashboard.live.socket import live_socket  # noqa: E402

# All pages and the API are imported now, and not with the first request.
import_module(settings.ROOT_URLCONF)
prepare_decoders()
# What is loaded by now stays for good. Each full garbage collection would go through it, and hold up a page for 80 ms.
gc.freeze()


def _close_connections(**_: object) -> None:
    """Close a request's connections to the database with it.

    Each request has a thread of its own here, so nobody could use them again. Left open, they would be closed when
    Python next collects garbage, and PostgreSQL takes only so many.
    """
    for connection in connections.all(initialized_only=True):
        if not connection.in_atomic_block:
            connection.close()


request_finished.connect(_close_connections, dispatch_uid="connections of a request")


def socket_origins() -> list[str]:
    """Return whose pages may open a socket: those of Warren's hosts, and those whose forms it accepts.

    Behind a proxy that does not pass `Host` only the latter name the address that people use.
    """
    # Django writes all subdomains as `https://*.example.org`, Channels as `https://.example.org`.
    trusted = (origin.replace("://*.", "://.") for origin in settings.CSRF_TRUSTED_ORIGINS)
    return [*settings.ALLOWED_HOSTS, *trusted]


async def pages(scope: Any, receive: Any, send: Any) -> None:
    """Answer over HTTP: assistants at /mcp, everybody else by Django."""
    if scope["path"].rstrip("/") != f"{scope.get('root_path', '')}/mcp":
        await _pages(scope, receive, send)
        return
    # Few installations use it, and it takes a second to import.
    from dashboard.assistants.server import answer  # noqa: PLC0415 - as above

    await answer(scope, receive, send)


_sockets = [
    path("ws/live", live_socket),  # type: ignore[arg-type] # Channels routes ASGI applications
    re_path(r"", WebsocketDenier.as_asgi()),
]

application = ProtocolTypeRouter(
    {
        "http": pages,
        # The socket reads the session's cookie itself, since it must ask again whenever rights change.
        "websocket": OriginValidator(CookieMiddleware(URLRouter(_sockets)), socket_origins()),
    }
)
