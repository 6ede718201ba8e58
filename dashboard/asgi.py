"""The ASGI application, which serves pages and the API over HTTP, and live updates over a WebSocket."""

import asyncio
import gc
import os
import signal
import threading
from importlib import import_module
from types import FrameType
from typing import Any

import django
from channels.routing import ProtocolTypeRouter, URLRouter
from channels.security.websocket import OriginValidator, WebsocketDenier
from channels.sessions import CookieMiddleware
from django.conf import settings
from django.core.signals import request_finished
from django.urls import path, re_path

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "dashboard.settings")

# Imports leave almost no garbage.
gc.disable()
django.setup(set_prefix=False)

from brokers.core.decoders import warm_up_msgspec_decoders  # noqa: E402 # models can be imported only now
from dashboard.core.config.base_path import BASE_PATH, add_missing_base_path  # noqa: E402
from dashboard.core.config.heap import release_unused_memory  # noqa: E402
from dashboard.core.config.keys.processes import KeyReporter  # noqa: E402
from dashboard.core.config.open_files import raise_open_file_limit  # noqa: E402
from dashboard.core.request_handler import RequestHandler  # noqa: E402
from dashboard.install.supervisor.web_liveness import monitor_web_process  # noqa: E402
from dashboard.messages.actions.tap import stop_all_taps  # noqa: E402
from dashboard.shell.live.socket import serve_websocket  # noqa: E402

_pages = RequestHandler()
# Import all pages and the API now, so that the first request isn't slow.
import_module(settings.ROOT_URLCONF)
warm_up_msgspec_decoders()
# Everything loaded so far is permanent. Scanning it in each full garbage collection would delay a page by 80 ms.
gc.freeze()
gc.enable()
raise_open_file_limit()
request_finished.connect(release_unused_memory)


def list_allowed_websocket_origins() -> list[str]:
    """Return the origins that may open a WebSocket: ALLOWED_HOSTS plus CSRF_TRUSTED_ORIGINS.

    The CSRF origins are needed behind a proxy that rewrites the Host header, because ALLOWED_HOSTS may then not contain
    the public hostname.
    """
    # Django writes all subdomains as `https://*.example.org`, Channels as `https://.example.org`.
    trusted = (origin.replace("://*.", "://.") for origin in settings.CSRF_TRUSTED_ORIGINS)
    return [*settings.ALLOWED_HOSTS, *trusted]


async def handle_http_request(scope: Any, receive: Any, send: Any) -> None:
    """Route requests for /mcp to the MCP server, and all other requests to Django."""
    if scope["path"].rstrip("/") != f"{scope.get('root_path', '')}{BASE_PATH}/mcp":
        await _pages(scope, receive, send)
        return
    # Few installations use the MCP server, and it takes a second to import.
    from dashboard.integrations.mcp.server import handle_mcp_request  # noqa: PLC0415 - as above

    await handle_mcp_request(scope, receive, send)


def _stop_taps_on(number: signal.Signals) -> None:
    """Extend the server's signal handler. ASGI's shutdown event waits for open responses, such as a tap's."""
    loop = asyncio.get_running_loop()
    shut_down = signal.getsignal(number)
    if not callable(shut_down):
        return

    def handle_signal(received: int, frame: FrameType | None) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(stop_all_taps)
        shut_down(received, frame)

    signal.signal(number, handle_signal)


async def handle_lifespan(_scope: Any, receive: Any, send: Any) -> None:
    """Report this process's keys and liveness from the server's startup until its shutdown."""
    await receive()
    if threading.current_thread() is threading.main_thread():
        _stop_taps_on(signal.SIGTERM)
        _stop_taps_on(signal.SIGINT)
    reporter = KeyReporter()
    reporter.start()
    monitor = asyncio.create_task(monitor_web_process(_pages), name="liveness")
    await send({"type": "lifespan.startup.complete"})
    await receive()
    monitor.cancel()
    reporter.stop()
    await send({"type": "lifespan.shutdown.complete"})


_sockets = [
    path(f"{BASE_PATH}/ws/live"[1:], serve_websocket),  # type: ignore[arg-type] # Channels routes ASGI applications
    re_path(r"", WebsocketDenier.as_asgi()),
]

_router = ProtocolTypeRouter(
    {
        "lifespan": handle_lifespan,
        "http": handle_http_request,
        # The WebSocket reads the session cookie itself, because it must recheck the session whenever permissions
        # change.
        "websocket": OriginValidator(CookieMiddleware(URLRouter(_sockets)), list_allowed_websocket_origins()),
    }
)
application = add_missing_base_path(_router)
