"""A clock that was set back. In the history time goes one way, so no poll is stored until the clock has caught up."""

from __future__ import annotations

from datetime import UTC, datetime

from brokers.collect.models import BrokerEvent, PollState
from brokers.series import upkeep
from brokers.series.rates import GAP_CADENCES

ERROR_KIND = "clock"
REMEDY = (
    "If the clock is wrong now, correct it. If it was wrong before, wait until it catches up, or run the "
    "drop_future_history command to delete the future-dated history and resume polling."
)


def reason_to_wait(state: PollState, now_ms: int, cadence_ms: int) -> str:
    """Say why a poll of this moment can't be stored; blank where it can."""
    newest_ms = state.last_ok_ms or 0
    # The broker went on counting while polling waited. A gap keeps that from looking like a burst.
    gap_ms = GAP_CADENCES * cadence_ms if state.error_kind == ERROR_KIND else 0
    if now_ms > newest_ms + gap_ms:
        return ""
    return (
        f"Polling is on hold because Warren’s clock was set back. The clock shows {utc(now_ms)}, but the latest "
        f"stored data is from {utc(newest_ms)}."
    )


def drop_future(broker_id: int, now_ms: int) -> bool:
    """Delete a broker's figures and events after now, so that polling goes on; False while upkeep is busy."""
    if not upkeep.drop_after(broker_id, now_ms):
        return False
    BrokerEvent.objects.filter(broker_id=broker_id, at_ms__gt=now_ms).delete()
    PollState.objects.filter(broker_id=broker_id, last_ok_ms__gt=now_ms).update(
        last_ok_ms=now_ms, error_kind=ERROR_KIND
    )
    return True


def utc(at_ms: int) -> str:
    """Return a moment with its date, since a wrong clock may be years off."""
    return f"{datetime.fromtimestamp(at_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
