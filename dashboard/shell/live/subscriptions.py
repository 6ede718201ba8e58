"""Tracks a WebSocket's subscriptions and limits the rate of their updates.

An update is sent only after the browser acknowledges the previous one. Updates are never queued, so a slow browser
skips to the newest data.
"""

from asyncio import Task
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from dashboard.core.cells import View
from dashboard.shell.live import frames
from dashboard.shell.live.frames import Frame
from dashboard.shell.live.messages import MOST_SUBSCRIPTIONS

_Builder = Callable[[str, int, View | None, View, int], Frame | None]


@dataclass(slots=True)
class Subscription:
    """A browser's subscription. `sent` is the data that the browser last received, or None before the first update."""

    sub: str
    topic: str
    params: Mapping[str, Any]
    # The brokers whose changes trigger an update. None means all brokers.
    brokers: frozenset[int] | None
    # Send cells as HTML instead of values.
    markup: bool = False
    keepalive: bool = False
    is_keepalive_due: bool = False
    sent: View | None = None
    # The sequence number of the unacknowledged frame.
    unacked: int | None = None
    due: bool = True
    # For a topic with `numbers`: the whole view while it is being computed.
    text: Task[View] | None = None
    is_text_outdated: bool = False
    # Incremented when the tab is shown again, so that views started earlier are discarded.
    round: int = 0

    def mark_outdated(self) -> None:
        self.due = self.is_text_outdated = True

    def drop_text(self) -> None:
        if self.text is not None:
            self.text.cancel()
        self.text = None


class Subscriptions:
    """All subscriptions of one socket."""

    def __init__(self) -> None:
        self._by_name: dict[str, Subscription] = {}
        self._seq = 0
        self.hidden = False

    def subscribe(
        self,
        sub: str,
        topic: str,
        params: Mapping[str, Any],
        brokers: frozenset[int] | None,
        *,
        markup: bool = False,
        keepalive: bool = False,
    ) -> bool:
        """Add or replace a subscription. Return False if the socket has reached its limit."""
        if sub not in self._by_name and len(self._by_name) >= MOST_SUBSCRIPTIONS:
            return False
        # Use a new object, so that views in progress for the old one are discarded. It goes last in the order.
        self._by_name.pop(sub, None)
        self._by_name[sub] = Subscription(sub, topic, params, brokers, markup, keepalive)
        return True

    def unsubscribe(self, sub: str) -> None:
        self._by_name.pop(sub, None)

    def record_ack(self, seq: int) -> None:
        for subscription in self._by_name.values():
            if subscription.unacked == seq:
                subscription.unacked = None

    def pause_updates(self) -> None:
        self.hidden = True

    def resume_updates(self) -> None:
        """Resume updates when the browser tab is visible again. Each subscription's data is resent in full."""
        self.hidden = False
        for subscription in self._by_name.values():
            subscription.sent, subscription.unacked, subscription.due = None, None, True
            subscription.round += 1
            subscription.drop_text()

    def schedule_updates(self, brokers: frozenset[int] | None) -> None:
        """Schedule an update for the subscriptions that watch these brokers, or for all if `brokers` is None."""
        for subscription in self._by_name.values():
            if brokers is None or subscription.brokers is None or subscription.brokers & brokers:
                subscription.mark_outdated()

    def discard_pending_views(self) -> None:
        """Compute all views again, because the permissions have changed."""
        for subscription in self._by_name.values():
            subscription.drop_text()
            subscription.mark_outdated()

    def schedule_keepalives(self) -> None:
        for subscription in self._by_name.values():
            subscription.is_keepalive_due = subscription.keepalive

    def build_next_keepalive(self, now_ms: int) -> Frame | None:
        """Return a scheduled keepalive for a subscription whose browser has the newest data, if there is one."""
        if self.hidden:
            return None
        for subscription in self._by_name.values():
            is_current = not subscription.due and subscription.text is None
            if subscription.is_keepalive_due and is_current and subscription.unacked is None:
                self._record_frame(subscription)
                return frames.build_keepalive_frame(subscription.sub, self._seq, now_ms)
        return None

    def get_next_subscription_to_update(self) -> Subscription | None:
        """Return the subscription that has waited longest for an update, or None if no update can be sent now."""
        if self.hidden:
            return None
        return next(
            (
                subscription
                for subscription in self._by_name.values()
                if subscription.due and subscription.unacked is None
            ),
            None,
        )

    def can_send_update(self, subscription: Subscription, begun_in: int) -> bool:
        """Return False if the tab is hidden, or the subscription was replaced or restarted during the computation."""
        return (
            not self.hidden and self._by_name.get(subscription.sub) is subscription and subscription.round == begun_in
        )

    def build_next_frame(
        self,
        subscription: Subscription,
        view: View,
        now_ms: int,
        build: _Builder = frames.build_full_or_incremental_frame,
    ) -> Frame | None:
        """Return a WebSocket frame with the changes since the subscription's last update, if there are any."""
        frame = build(subscription.sub, self._seq + 1, subscription.sent, view, now_ms)
        subscription.sent = view
        if frame is not None:
            self._record_frame(subscription)
            # Move it to the back, so that a busy subscription doesn't starve the others.
            self._by_name[subscription.sub] = self._by_name.pop(subscription.sub)
        return frame

    def _record_frame(self, subscription: Subscription) -> None:
        self._seq += 1
        subscription.unacked = self._seq
        subscription.is_keepalive_due = False
