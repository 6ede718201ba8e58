"""Suspends polling after the system clock is set back, because history must be stored in time order."""

from datetime import UTC, datetime

from brokers.metrics.series import upkeep
from brokers.metrics.series.rates import compute_gap_limit_ms
from brokers.polling.models import BrokerEvent, PollState

ERROR_KIND = "clock"
REMEDY = (
    "If the clock is wrong now, correct it. If it was wrong before, wait until it catches up, or run the "
    "drop_future_history command to delete the future-dated history and resume polling."
)


def explain_polling_pause_after_clock_reset(state: PollState, now_ms: int, cadence_ms: int) -> str:
    """Return a message if polling is on hold because the system clock was set back, or "" if not."""
    newest_ms = state.last_ok_ms or 0
    # The broker's counters kept growing during the wait. Leaving a gap keeps that from looking like a burst.
    gap_ms = float(compute_gap_limit_ms(cadence_ms)) if state.error_kind == ERROR_KIND else 0
    if now_ms > newest_ms + gap_ms:
        return ""
    return (
        "Polling is on hold because Warren’s clock was set back. "
        f"The clock shows {format_utc_datetime(now_ms)}, but the latest "
        f"stored data is from {format_utc_datetime(newest_ms)}."
    )


def delete_future_dated_history(broker_id: int, now_ms: int) -> bool:
    """Delete a broker's future-dated metrics and events so that polling can resume.

    Return False if they can't be deleted yet because history maintenance is running.
    """
    if not upkeep.delete_history_after(broker_id, now_ms):
        return False
    BrokerEvent.objects.filter(broker_id=broker_id, at_ms__gt=now_ms).delete()
    PollState.objects.filter(broker_id=broker_id, last_ok_ms__gt=now_ms).update(
        last_ok_ms=now_ms, error_kind=ERROR_KIND
    )
    return True


def format_utc_datetime(at_ms: int) -> str:
    """Format a timestamp in UTC, including the date because a wrong clock may be off by years."""
    return f"{datetime.fromtimestamp(at_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
