"""Connects a WebSocket to its live tap. The tap runs in the socket's own process, and ends with the socket."""

import asyncio
import datetime as dt
import logging
from collections.abc import Awaitable, Callable
from functools import partial

from django.db import close_old_connections
from django.http import Http404
from django.utils import timezone

from brokers.core.thread_pool import ThreadPool
from brokers.messages.tap.firehose import TapTarget
from dashboard.accounts.audit import Actor
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.messages.actions.tap import TapRequest, TapSession
from dashboard.messages.views.tap_viewer import TapViewer
from dashboard.shell.live.frames import Frame
from dashboard.shell.live.messages import TapRead, TapStart, TapStop

logger = logging.getLogger(__name__)

_FRAME_INTERVAL_S = 0.2
# After this time, a forgotten page no longer holds messages in the server's memory.
_KEPT_S = 3600
# All taps share one thread, so that they can't delay other live updates.
_pool = ThreadPool(1, "tap viewer")


class SocketTap:
    """A socket's one tap. `load_actor` returns the socket's user with their current permissions."""

    def __init__(
        self, load_actor: Callable[[], Actor], send: Callable[[Frame], Awaitable[None]], zone: dt.tzinfo
    ) -> None:
        self._load_actor = load_actor
        self._send = send
        self._zone = zone
        self._session: TapSession | None = None
        self._task: asyncio.Task[None] | None = None
        self._read = TapRead()
        self._may_send = asyncio.Event()
        self._is_stopped = False

    def handle(self, message: TapStart | TapRead | TapStop) -> None:
        match message:
            case TapStart():
                if self._task is not None:
                    self._task.cancel()
                self._is_stopped = False
                self._task = asyncio.create_task(self._run(message), name="live tap")
            case TapRead():
                self._read = message
                self._may_send.set()
            case TapStop():
                self._is_stopped = True
                if self._session is not None:
                    self._session.stop()

    async def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
        await self._end_session("The page was closed or disconnected.")

    async def _end_session(self, reason: str) -> None:
        if self._session is not None:
            self._session.stop(reason)
            await asyncio.to_thread(self._session.ended.wait)

    async def _run(self, start: TapStart) -> None:
        header = {"op": "tap", "id": start.id}
        await self._end_session("Stopped.")
        try:
            self._session = await self._call(partial(self._create_session, start))
            if self._is_stopped:
                self._session.stop()
            self._session.start()
            async with asyncio.timeout(_KEPT_S):
                await self._send_updates(TapViewer(self._session), header)
        except TimeoutError:
            await self._end_session("Stopped.")
            self._session = None
            await self._send(header | {"error": "Warren no longer has this tap’s messages."})
        except Http404 as error:
            await self._send(header | {"error": str(error)})
        except Exception:
            logger.exception("A live tap's page failed.")
            await self._end_session("The page failed.")
            await self._send(header | {"error": "The tap failed. See Warren’s log for details."})

    async def _send_updates(self, viewer: TapViewer, header: Frame) -> None:
        previous = None
        while True:
            await self._may_send.wait()
            await asyncio.sleep(_FRAME_INTERVAL_S)
            read = self._read
            update = await self._call(partial(viewer.build_update, read.search, is_paused=read.paused))
            if update != previous or update["status"].state == "ended":
                previous = update
                if read is self._read:
                    self._may_send.clear()
                await self._send(header | update)

    def _create_session(self, start: TapStart) -> TapSession:
        actor = self._load_actor()
        broker = get_broker_or_404(actor.rights, start.broker)
        require_vhost_access(actor.rights, broker, start.vhost)
        target = TapTarget(start.vhost, start.kind, start.name)
        request = TapRequest(broker, target, reveal=start.reveal)
        return TapSession(actor, request, lambda: self._load_actor().rights)

    async def _call[T](self, work: Callable[[], T]) -> T:
        def run() -> T:
            close_old_connections()
            with timezone.override(self._zone):
                return work()

        return await asyncio.get_running_loop().run_in_executor(_pool, run)
