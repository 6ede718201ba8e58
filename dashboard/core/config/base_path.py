"""Serves Warren under a URL prefix, such as /warren (WARREN_BASE_PATH).

The prefix is part of the URLconf. Django's script prefix wouldn't work, because it is set only in the request's thread,
and Warren also builds URLs in workers, thread pools and WebSocket handlers.
"""

from collections.abc import Awaitable, Callable
from typing import Any

from django.conf import settings

# Empty, or a path with a leading slash and no trailing slash.
BASE_PATH: str = settings.WARREN_BASE_PATH
API_ROOT = f"{BASE_PATH}/api/v1"

Application = Callable[[Any, Any, Any], Awaitable[None]]


def add_missing_base_path(application: Application) -> Application:
    """Make an ASGI application also accept URLs without the base path, which health checks and some proxies send."""
    if not BASE_PATH:
        return application

    async def call_with_base_path(scope: Any, receive: Any, send: Any) -> None:
        if "path" in scope and not f"{scope['path']}/".startswith(f"{BASE_PATH}/"):
            scope = {**scope, "path": BASE_PATH + scope["path"]}
            if scope.get("raw_path"):
                scope["raw_path"] = BASE_PATH.encode() + scope["raw_path"]
        await application(scope, receive, send)

    return call_with_base_path
