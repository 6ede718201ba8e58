"""Follows each stream consumer from one listing to the next, and recognizes those that hang or leave."""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from brokers.core.clock import DAY_MS, MINUTE_MS

# Longer than a restart, and short enough to notify within five minutes.
MISSING_MS: Final = 150_000
_STUCK_MS: Final = 110_000
# How long a consumer must follow new messages before it is expected to stay. A visitor joins an established consumer.
_FOLLOWER_MS: Final = 100_000
_VISITOR_MS: Final = 10 * MINUTE_MS
_FORGET_MS: Final = 7 * DAY_MS
_ENDING_KEPT_MS: Final = 5 * MINUTE_MS
# Offsets and counters are read at different times, so a lag of this many seconds of work may be none.
_SKEW_S: Final = 20
_MAX_MISSING: Final = 20


class Subscription(NamedTuple):
    """A connected consumer. AMQP consumers have no `offset` or `behind`."""

    key: int
    name: str
    # The messages that it has received or, with AMQP, acked.
    consumed: int | None
    # It has no credit left, or has reached its prefetch limit.
    is_full: bool
    offset: int | None = None
    behind: int | None = None
    # A standby, or a consumer with a filter, can rest while the stream grows.
    may_rest: bool = False


class Position(msgspec.Struct, frozen=True, omit_defaults=True):
    """A consumer was `behind` by some messages when the stream's publish counter was at `end`."""

    key: int
    name: str
    joined_ms: int
    end: int
    consumed: int | None = None
    offset: int | None = None
    behind: int | None = None
    # The messages that it recently consumed per second.
    pace: float = 0
    # How much longer it must follow new messages before it is expected to stay.
    probation_ms: int = 0
    # Since when it has had messages to read without any progress, and when it left.
    waiting_ms: int = 0
    left_ms: int = 0
    # Its lag at the last listing, and since when that has been rising. For an AMQP consumer, it is a lower bound.
    lag: int | None = None
    rising_ms: int = 0

    def count_unread(self, published: float) -> float:
        """Return the lag of a consumer that has stopped. It is a lower bound if `behind` is unknown."""
        return (self.behind or 0) + max(0, published - self.end)

    def has_unread_messages(self, published: float) -> bool:
        return self.count_unread(published) > _SKEW_S * self.pace


class StreamPositions(msgspec.Struct, frozen=True, omit_defaults=True):
    """One stream's consumers as of `read_ms`, including those that should be there."""

    read_ms: int = 0
    published: int = 0
    connected: tuple[Position, ...] = ()
    missing: tuple[Position, ...] = ()
    # Why a missing consumer was recently forgotten, and when.
    ending: str = ""
    ending_ms: int = 0

    @property
    def stuck(self) -> list[Position]:
        return [one for one in self.connected if one.waiting_ms and self.read_ms - one.waiting_ms >= _STUCK_MS]

    @property
    def followers(self) -> list[Position]:
        return [one for one in self.connected if not one.probation_ms]


def update_positions(
    before: StreamPositions,
    subscriptions: Sequence[Subscription],
    published: int,
    now_ms: int,
    find_departure: Callable[[], tuple[int, int]],
) -> StreamPositions:
    """`find_departure` returns the time and the publish counter when the stream lost a consumer."""
    by_key = {one.key: one for one in before.connected}
    by_name = {one.name: one for one in (*before.connected, *before.followers, *before.missing)}
    connected = [
        _advance(by_key[one.key], one, before, published, now_ms)
        if one.key in by_key
        else _join(one, by_name.get(one.name), before, published, now_ms)
        for one in subscriptions
    ]
    names = {one.name for one in connected}
    missing = {one.name: one for one in before.missing if one.name not in names}
    # Of several consumers with one name, the active one has an offset.
    for one in sorted(before.connected, key=lambda one: one.offset or 0):
        # Without a name, any remaining consumer may be the same application.
        if one.name in names or (connected and not one.name) or one.probation_ms >= _FOLLOWER_MS:
            continue
        left_ms, end = find_departure()
        if one.probation_ms <= max(0, left_ms - before.read_ms):
            last = _extrapolate(one, (left_ms - before.read_ms) / 1000, end)
            # After an outage of the broker, the consumer needs time to reconnect.
            missing[one.name] = replace(last, left_ms=max(left_ms, now_ms - MINUTE_MS), probation_ms=0)
    endings = {name: text for name, one in missing.items() if (text := _find_ending(one, connected, now_ms))}
    kept = [one for name, one in missing.items() if name not in endings]
    after = StreamPositions(now_ms, published, tuple(connected), tuple(kept[-_MAX_MISSING:]))
    if endings:
        return replace(after, ending=min(endings.values()), ending_ms=now_ms)
    if now_ms - before.ending_ms < _ENDING_KEPT_MS:
        return replace(after, ending=before.ending, ending_ms=before.ending_ms)
    return after


def _join(new: Subscription, known: Position | None, before: StreamPositions, published: int, now_ms: int) -> Position:
    probation_ms = _VISITOR_MS if before.followers else _FOLLOWER_MS
    return Position(
        key=new.key,
        name=new.name,
        joined_ms=known.joined_ms if known else now_ms,
        end=published,
        consumed=new.consumed,
        offset=new.offset,
        behind=new.behind,
        probation_ms=known.probation_ms if known else probation_ms,
        waiting_ms=now_ms if new.is_full else 0,
    )


def _advance(old: Position, new: Subscription, before: StreamPositions, published: int, now_ms: int) -> Position:
    arrived = published - before.published
    consumed = (new.consumed or 0) - (old.consumed or 0)
    # A one-off reader works through old messages, faster than new ones arrive, and leaves at the end.
    is_following = arrived > 0 and consumed <= 1.25 * arrived + 10
    probation_ms = max(0, old.probation_ms - is_following * max(0, now_ms - before.read_ms))
    elapsed_s = max(1, (now_ms - before.read_ms) / 1000)
    # Listings can be seconds apart, and RabbitMQ's statistics are too coarse for such an interval.
    latest = max(0, arrived if new.consumed is None or old.consumed is None else consumed) / elapsed_s
    pace = old.pace + min(1, elapsed_s / 30) * (latest - old.pace)
    position = replace(old, name=new.name or old.name, probation_ms=probation_ms, pace=round(pace, 2))
    lag = _measure_lag(old, new, arrived)
    is_rising = (lag or 0) > (old.lag or 0)
    position = replace(position, lag=lag, rising_ms=(old.rising_ms or now_ms) if is_rising else 0)
    if new.consumed is None:
        return position if old.waiting_ms else replace(position, end=published)
    has_moved = new.consumed != old.consumed or new.offset != old.offset
    # A consumer that stops reading its socket keeps its credit. It is stuck if messages keep arriving.
    is_passed = not has_moved and not new.may_rest and (arrived > 0 or old in before.stuck)
    waiting_ms = 0
    if new.is_full or is_passed:
        waiting_ms = now_ms if has_moved else old.waiting_ms or now_ms
    if has_moved or not waiting_ms or new.behind != old.behind:
        position = replace(position, end=published, consumed=new.consumed, offset=new.offset, behind=new.behind)
    return replace(position, waiting_ms=waiting_ms)


def _measure_lag(old: Position, new: Subscription, arrived: int) -> int | None:
    # Before the first delivery, the offset is meaningless.
    if not new.consumed or old.consumed is None:
        return None
    if new.behind is not None:
        return new.behind
    # An AMQP consumer below its prefetch limit has received everything. At the limit, it may have started anywhere.
    if not new.is_full:
        return 0
    return max(0, (old.lag or 0) + arrived - max(0, new.consumed - old.consumed)) or None


def _extrapolate(position: Position, seconds: float, end: int) -> Position:
    """Return where a consumer was when it left, `seconds` after it was last listed."""
    unread = int(position.count_unread(end))
    # A consumer with credit left was keeping up.
    kept_up = 0 if position.waiting_ms else end - position.end
    read = min(unread, max(0, kept_up, round(position.pace * seconds)))
    offset = None if position.offset is None else position.offset + read
    if position.behind is None:
        return replace(position, end=position.end + read)
    return replace(position, end=max(end, position.end), offset=offset, behind=unread - read)


def _find_ending(missing: Position, connected: Sequence[Position], now_ms: int) -> str:
    for one in connected:
        is_newer = one.joined_ms > max(missing.joined_ms + MINUTE_MS, missing.left_ms - _VISITOR_MS)
        if is_newer and (one.joined_ms < missing.left_ms + MISSING_MS or not one.probation_ms or not missing.name):
            return "A consumer with another name is reading the stream."
    return "The consumer didn’t return within 7 days." if now_ms - missing.left_ms > _FORGET_MS else ""
