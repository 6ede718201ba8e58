"""Finds the taps that ended without removing their exchange. Beat imports this module, so it stays small."""

from __future__ import annotations

from typing import Final

from django.db.models import QuerySet

from brokers.core.due_queries import build_due_query
from brokers.core.leases import build_available_lease_filter
from brokers.messages.models import TapSlot

LEASE_MS: Final = 20_000
USED_SLOTS: Final = build_due_query(TapSlot, "exchange <> ''")


def get_abandoned_slots(now_ms: int) -> QuerySet[TapSlot]:
    return TapSlot.objects.filter(build_available_lease_filter(now_ms, LEASE_MS)).exclude(exchange="")


def list_broker_ids_with_abandoned_taps(now_ms: int) -> list[int]:
    return sorted({slot.broker.pk for slot in get_abandoned_slots(now_ms).select_related("broker")})
