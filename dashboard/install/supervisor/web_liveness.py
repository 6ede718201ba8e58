"""Tests the web process from the inside, so that the supervisor can restart it if it hangs."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from django.core.handlers.asgi import ASGIHandler

from dashboard.common.process_checks import liveness
from dashboard.core.config.base_path import BASE_PATH
from dashboard.shell.live.threads import LOOP_NAME, run_in_thread

_INTERVAL_S = 5.0


async def monitor_web_process(pages: ASGIHandler) -> None:
    """Keep recording that requests and live updates are being served, until the task is canceled."""
    if liveness.is_supervised():
        await asyncio.gather(
            _repeat_check("request", partial(_request_healthz, pages)),
            _repeat_check(LOOP_NAME, partial(run_in_thread, lambda: None)),
        )


async def _repeat_check(name: str, check: Callable[[], Awaitable[None]]) -> None:
    liveness.record_loop(name)
    while True:
        await asyncio.sleep(_INTERVAL_S)
        try:
            await check()
        except Exception as error:  # noqa: BLE001 - the supervisor logs the error if it persists
            liveness.record_problem(name, f"The {name} check is failing with {error!r}.")
        else:
            liveness.record_problem(name, "")
        liveness.record_loop(name)


async def _request_healthz(pages: ASGIHandler) -> None:
    """Pass a request through all middleware. It bypasses the network, where a firewall would look like a hang."""
    scope: Any = {"type": "http", "method": "GET", "path": f"{BASE_PATH}/healthz", "headers": [(b"host", b"127.0.0.1")]}
    request: asyncio.Queue[Any] = asyncio.Queue()
    response: asyncio.Queue[Any] = asyncio.Queue()
    request.put_nowait({"type": "http.request"})
    await pages(scope, request.get, response.put)
