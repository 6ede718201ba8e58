"""The WebSocket at /ws/live: authentication, subscriptions and sending updates.

The protocol is described in docs/reference/integrate/live-protocol.md. Invalid input gets an error message, never a
traceback.
"""

import asyncio
import datetime as dt
import logging
from collections.abc import Awaitable, Callable, MutableMapping
from contextlib import suppress
from functools import partial
from io import BytesIO
from typing import Any

import msgspec
from django.conf import settings
from django.core.handlers.asgi import ASGIRequest
from django.db import Error as DatabaseError

from brokers.core import clock
from dashboard.accounts.audit import Actor, get_request_actor
from dashboard.accounts.rights import NOBODY, Rights, get_rights_epoch, load_rights
from dashboard.accounts.sessions import get_session_user
from dashboard.core.cells import View
from dashboard.core.time_zone import parse_time_zone
from dashboard.shell.live import frames
from dashboard.shell.live.messages import (
    MOST_FAULTS,
    MOST_SUBSCRIPTIONS,
    Ack,
    Hide,
    InvalidMessage,
    Message,
    Show,
    Subscribe,
    Unsubscribe,
    parse_message,
)
from dashboard.shell.live.refused import SubscriptionRefused
from dashboard.shell.live.snapshot_watcher import get_snapshot_watcher
from dashboard.shell.live.subscriptions import Subscription, Subscriptions
from dashboard.shell.live.tap import SocketTap
from dashboard.shell.live.threads import run_in_thread
from dashboard.shell.live.topics import TOPICS
from dashboard.shell.live.views import get_view_cache

logger = logging.getLogger(__name__)

Event = MutableMapping[str, Any]

NOT_SIGNED_IN = 4401
TOO_MANY_FAULTS = 4400
TRY_AGAIN_LATER = 1013
# The close code that a browser sends when a tab is closed.
GONE = 1001
# Session expiry doesn't increment the epoch, so recheck the session at this interval.
LOOK_AGAIN_S = 60.0


class _ClientDisconnectedError(Exception):
    """The browser has left."""


async def serve_websocket(
    scope: Event, receive: Callable[[], Awaitable[Event]], send: Callable[[Event], Awaitable[None]]
) -> None:
    """Serve one WebSocket connection as an ASGI application."""
    await LiveSocket(scope, receive, send).run()


class LiveSocket:
    """An open WebSocket, with one task that receives messages and one that sends updates."""

    def __init__(
        self, scope: Event, receive: Callable[[], Awaitable[Event]], send: Callable[[Event], Awaitable[None]]
    ) -> None:
        cookies: dict[str, str] = scope.get("cookies", {})
        self._session_key = cookies.get(settings.SESSION_COOKIE_NAME)
        self._zone: dt.tzinfo = parse_time_zone(cookies.get("tz", ""))
        self._receive = receive
        self._send = send
        self._subscriptions = Subscriptions()
        self._rights: Rights = NOBODY
        # The epoch at which `_rights` was loaded, and the latest epoch that the watcher has seen.
        self._epoch = -1
        self._newest_epoch = -1
        self._looked = 0.0
        self._faults = 0
        # Error frames to send before any view.
        self._error_frames: list[frames.Frame] = []
        self._news = asyncio.Event()
        self._lost = False
        self._scope = scope
        self._tap = SocketTap(self._load_actor, self._send_tap_frame, self._zone)

    async def run(self) -> None:
        """Serve until either side closes."""
        if (await self._receive())["type"] != "websocket.connect":
            return
        # Accept first: a browser only sees a close code if the handshake succeeded.
        await self._send({"type": "websocket.accept"})
        try:
            signed_in = await self._authenticate()
        except DatabaseError as error:
            logger.warning("Closed a live connection: the database is not responding (%s).", error)
            await self._close(TRY_AGAIN_LATER)
            return
        if not signed_in:
            await self._close(NOT_SIGNED_IN)
            return
        get_snapshot_watcher().add_listener(self)
        sender = asyncio.create_task(self._run_send_loop(), name="live socket")
        receiver = asyncio.create_task(self._receive_messages(), name="live socket, incoming")
        codes = []
        try:
            await asyncio.wait({sender, receiver}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await get_snapshot_watcher().remove_listener(self)
            for task in (sender, receiver):
                task.cancel()
            for ended in await asyncio.gather(sender, receiver, return_exceptions=True):
                if isinstance(ended, Exception):
                    logger.error("A live connection failed.", exc_info=ended)
                elif isinstance(ended, int):
                    codes.append(ended)
            await self._tap.close()
        # Close only after sending has stopped, and not if the browser has already disconnected.
        if codes and GONE not in codes:
            await self._close(codes[0])

    def on_brokers_changed(self, brokers: frozenset[int] | None, epoch: int) -> None:
        self._newest_epoch = epoch
        self._subscriptions.schedule_updates(brokers)
        self._news.set()

    def on_keepalive(self) -> None:
        self._subscriptions.schedule_keepalives()
        self._news.set()

    def on_database_unavailable(self) -> None:
        self._lost = True
        self._news.set()

    # Receiving

    async def _receive_messages(self) -> int:
        """Handle incoming messages until the socket must close, then return the close code."""
        while True:
            event = await self._receive()
            if event["type"] != "websocket.receive":
                return GONE
            try:
                self._handle_message(parse_message(event.get("text")))
            except InvalidMessage as fault:
                self._report_client_error(None, str(fault))
            if self._faults >= MOST_FAULTS:
                return TOO_MANY_FAULTS
            self._news.set()

    def _handle_message(self, message: Message) -> None:
        match message:
            case Subscribe():
                self._subscribe(message)
            case Unsubscribe():
                self._subscriptions.unsubscribe(message.sub)
            case Ack():
                self._subscriptions.record_ack(message.seq)
            case Hide():
                self._subscriptions.pause_updates()
            case Show():
                self._subscriptions.resume_updates()
            case _:
                self._tap.handle(message)

    def _subscribe(self, message: Subscribe) -> None:
        topic = TOPICS.get(message.topic)
        if topic is None:
            self._subscriptions.unsubscribe(message.sub)
            self._report_client_error(message.sub, "Unknown live update topic. Reload the page.")
            return
        try:
            brokers = topic.brokers(message.params)
        except SubscriptionRefused as refused:
            self._subscriptions.unsubscribe(message.sub)
            self._report_client_error(message.sub, str(refused))
            return
        if not self._subscriptions.subscribe(
            message.sub, message.topic, message.params, brokers, markup=message.markup, keepalive=message.keepalive
        ):
            self._report_client_error(
                message.sub, f"This page has reached the limit of {MOST_SUBSCRIPTIONS} live subscriptions."
            )

    def _report_client_error(self, sub: str | None, detail: str) -> None:
        self._faults += 1
        self._error_frames.append(frames.build_error_frame(sub, detail))

    # Sending

    async def _run_send_loop(self) -> int:
        """Send pending updates until the socket must close, then return the close code.

        A database outage also closes the socket. Otherwise, the page would present stale data as live.
        """
        while True:
            with suppress(TimeoutError):
                # Recheck the session when it is due. Otherwise, many sockets would do so just as a poll arrives.
                async with asyncio.timeout(self._looked + LOOK_AGAIN_S - clock.monotonic()):
                    await self._news.wait()
            self._news.clear()
            if self._lost:
                return TRY_AGAIN_LATER
            try:
                if self._should_reload_permissions() and not await self._authenticate():
                    return NOT_SIGNED_IN
                await self._send_pending_updates()
            except _ClientDisconnectedError:
                return GONE
            except DatabaseError as error:
                logger.warning("Closed a live connection: the database is not responding (%s).", error)
                return TRY_AGAIN_LATER

    def _should_reload_permissions(self) -> bool:
        return self._newest_epoch > self._epoch or clock.monotonic() - self._looked >= LOOK_AGAIN_S

    async def _send_pending_updates(self) -> None:
        while self._error_frames and not self._subscriptions.hidden:
            await self._send_frame(self._error_frames.pop(0))
        while (subscription := self._subscriptions.get_next_subscription_to_update()) is not None:
            # Any change from this point on marks the subscription as due again.
            subscription.due = False
            try:
                await self._send_subscription_update(subscription)
            except DatabaseError:
                subscription.mark_outdated()
                raise
            if self._should_reload_permissions():
                self._news.set()
                return
        while (keepalive := self._subscriptions.build_next_keepalive(clock.now_ms())) is not None:
            await self._send_frame(keepalive)

    async def _send_subscription_update(self, subscription: Subscription) -> None:
        begun_in = subscription.round
        try:
            view = await self._get_next_view(subscription)
        except SubscriptionRefused as refused:
            await self._refuse_subscription(subscription, begun_in, str(refused))
            return
        except DatabaseError:
            raise
        except Exception:
            logger.exception("The topic %s failed.", subscription.topic)
            await self._refuse_subscription(
                subscription, begun_in, "These metrics could not be computed. See Warren’s log for details."
            )
            return
        if self._should_reload_permissions() or not self._subscriptions.can_send_update(subscription, begun_in):
            # Discard the view: permissions changed, or the subscription was hidden or restarted meanwhile.
            subscription.mark_outdated()
            return
        build = partial(
            get_view_cache().frames.get_encoded_frame, markup_zone=self._zone if subscription.markup else None
        )
        frame = self._subscriptions.build_next_frame(subscription, view, clock.now_ms(), build)
        if frame is not None:
            await self._send_frame(frame)

    async def _get_next_view(self, subscription: Subscription) -> View:
        """Return the newest numbers with the newest finished text. The socket never waits for text after a poll."""
        cache, view = get_view_cache(), subscription.sent
        get_view = partial(cache.get_view, subscription.topic, subscription.params, self._rights, self._zone)
        if view is None or view.is_stale or not TOPICS[subscription.topic].numbers:
            subscription.drop_text()
            return await get_view()
        if (text := subscription.text) is not None and text.done():
            subscription.text = None
            view = text.result()
        if subscription.is_text_outdated:
            # Text that is still being computed predates this poll. Its numbers are replaced here when it is done.
            subscription.is_text_outdated = subscription.text is not None
            numbers = await get_view(only_numbers=True)
            if subscription.text is None:
                subscription.text = asyncio.create_task(get_view())
                subscription.text.add_done_callback(partial(self._on_text_computed, subscription))
            if numbers.cells and numbers.at_ms >= view.at_ms:
                return cache.frames.apply_numbers(view, numbers)
        return view

    def _on_text_computed(self, subscription: Subscription, text: asyncio.Task[View]) -> None:
        if not text.cancelled():
            # Nobody reads the result if the subscription has ended, and asyncio would then log its error.
            text.exception()
            subscription.due = True
            self._news.set()

    async def _refuse_subscription(self, subscription: Subscription, begun_in: int, detail: str) -> None:
        if self._subscriptions.can_send_update(subscription, begun_in):
            self._subscriptions.unsubscribe(subscription.sub)
            await self._send_frame(frames.build_error_frame(subscription.sub, detail))
        else:
            subscription.mark_outdated()

    async def _send_frame(self, frame: frames.Frame) -> None:
        try:
            await self._send({"type": "websocket.send", "text": msgspec.json.encode(frame).decode()})
        except OSError as error:
            # ASGI servers raise OSError if the page was closed while a frame was being sent.
            raise _ClientDisconnectedError from error

    async def _send_tap_frame(self, frame: frames.Frame) -> None:
        # The receiving task notices the disconnect, and ends the tap.
        with suppress(_ClientDisconnectedError):
            await self._send_frame(frame)

    async def _close(self, code: int) -> None:
        with suppress(OSError):
            await self._send({"type": "websocket.close", "code": code})

    # Authentication

    async def _authenticate(self) -> bool:
        """Reload the user's permissions. Return False if the session has ended."""
        epoch, rights = await run_in_thread(self._load_permissions, is_urgent=True)
        self._looked = clock.monotonic()
        self._epoch = epoch
        self._newest_epoch = max(self._newest_epoch, epoch)
        if rights is None:
            return False
        if rights != self._rights:
            self._rights = rights
            self._subscriptions.discard_pending_views()
        return True

    def _load_actor(self) -> Actor:
        request = ASGIRequest({**self._scope, "method": "GET"}, BytesIO())
        return get_request_actor(request, rights=self._load_permissions()[1] or NOBODY)

    def _load_permissions(self) -> tuple[int, Rights | None]:
        # Read the epoch first, so that a concurrent change triggers another reload.
        epoch = get_rights_epoch()
        user = get_session_user(self._session_key)
        return epoch, None if user is None else load_rights(user)
