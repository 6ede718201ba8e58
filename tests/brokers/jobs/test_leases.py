"""Tests for leases: exclusivity, expiry and clock changes."""

import pytest
from django.db.models import Q, QuerySet

from brokers.core import leases
from brokers.metrics.series.models import Upkeep
from tests.support.builders import make_broker
from tests.support.clock import Clock

pytestmark = pytest.mark.django_db
SPAN = 15_000


@pytest.fixture
def clock(clock: Clock) -> Clock:
    clock.freeze()
    return clock


def row() -> QuerySet[Upkeep]:
    """Return a new row that can be leased."""
    return Upkeep.objects.filter(pk=Upkeep.objects.create(broker=make_broker()).pk)


def test_lease_is_exclusive_until_released(clock: Clock) -> None:
    leased = row()
    first = leases.acquire_lease(leased, SPAN)
    assert first is not None
    assert leases.acquire_lease(leased, SPAN) is None
    assert first.release(raw_h=7)
    assert not first.release(raw_h=8)
    assert leased.get().raw_h == 7
    assert leases.acquire_lease(leased, SPAN) is not None


def test_expired_lease_can_be_taken_over(clock: Clock) -> None:
    leased = row()
    first = leases.acquire_lease(leased, SPAN)
    assert first is not None
    clock.now_ms += SPAN - 1
    assert first.renew()
    clock.now_ms += SPAN - 1
    assert leases.acquire_lease(leased, SPAN) is None
    clock.now_ms += 1
    second = leases.acquire_lease(leased, SPAN)
    assert second is not None
    assert not first.renew(raw_h=9)
    assert not first.release(raw_h=9)
    assert second.renew()
    assert leased.get().raw_h is None


def test_expired_lease_can_be_renewed_if_still_unclaimed(clock: Clock) -> None:
    first = leases.acquire_lease(row(), SPAN)
    assert first is not None
    clock.now_ms += 3_600_000
    assert first.renew()


def test_lease_is_free_after_clock_is_set_back(clock: Clock) -> None:
    leased = row()
    assert leases.acquire_lease(leased, SPAN)
    clock.now_ms -= 3_600_000
    assert leases.acquire_lease(leased, SPAN) is not None


@pytest.mark.parametrize("difference", [-SPAN + 1, SPAN - 1])
def test_lease_tolerates_small_clock_skew(difference: int, clock: Clock) -> None:
    leased = row()
    assert leases.acquire_lease(leased, SPAN)
    clock.now_ms += difference
    assert leases.acquire_lease(leased, SPAN) is None


def test_lease_is_acquired_only_if_its_precondition_holds(clock: Clock) -> None:
    leased = row()
    assert leases.acquire_lease(leased, SPAN, where=Q(raw_h=1)) is None
    taken = leases.acquire_lease(leased, SPAN, where=Q(raw_h__isnull=True), raw_h=1)
    assert taken is not None
    assert taken.renew()
    assert leased.get().raw_h == 1
