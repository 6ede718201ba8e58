"""The limits on what a confirmed action may destroy."""

from dataclasses import replace

import pytest

from dashboard.common.confirmations.allowance import Allowance, MoreThanConfirmedError
from dashboard.common.confirmations.preview import Loss

ORDERS, MAIL = Loss("shop", "/", "orders", 10, 2), Loss("shop", "/", "mail", 5)


def permits(allowance: Allowance, loss: Loss, **changes: object) -> bool:
    try:
        allowance.check_losses_within_limits([replace(loss, **changes)])
    except MoreThanConfirmedError:
        return False
    return True


def test_stored_allowance_permits_at_most_the_confirmed_counts():
    allowance = Allowance.from_json(Allowance.from_losses([ORDERS]).as_json())
    assert [permits(allowance, ORDERS, messages=count) for count in (9, 10, 11, None)] == [True, True, False, False]
    assert [permits(allowance, ORDERS, consumers=count) for count in (1, 2, 3, None)] == [True, True, False, False]


def test_queue_that_was_not_in_the_preview_may_lose_nothing():
    allowance = Allowance.from_losses([ORDERS])
    for field in ("broker", "vhost", "name", "kind"):
        other = replace(ORDERS, messages=0, consumers=0, **{field: "other"})
        assert permits(allowance, other)
        assert not permits(allowance, other, messages=1)
        assert not permits(allowance, other, consumers=1)
        assert allowance.get_confirmed_message_count(other) == 0


def test_spare_messages_are_shared_between_queues_and_counted_once():
    allowance = Allowance(Allowance.from_losses([ORDERS, MAIL]).limits, spare=4)
    assert permits(allowance, MAIL, messages=0)
    for _ in range(2):
        assert permits(allowance, ORDERS, messages=13)
    assert allowance.get_confirmed_message_count(MAIL) == 6
    with pytest.raises(MoreThanConfirmedError, match="“mail” would now lose 7 messages, but only 6 were confirmed"):
        allowance.check_losses_within_limits([ORDERS, replace(MAIL, messages=7)])
    assert permits(allowance, MAIL, messages=6)
    assert not permits(allowance, ORDERS, messages=14)


def test_confirming_an_unknown_message_count_still_limits_consumers():
    allowance = Allowance.from_losses([replace(ORDERS, messages=None)])
    assert allowance.get_confirmed_message_count(ORDERS) is None
    assert permits(allowance, ORDERS)
    assert not permits(allowance, ORDERS, consumers=3)


def test_restricted_allowance_has_no_other_queues_and_no_spare_messages():
    allowance = Allowance(Allowance.from_losses([ORDERS, MAIL]).limits, spare=4)
    assert allowance.restrict_to_queues([MAIL, replace(MAIL, name="new")]) == Allowance.from_losses([MAIL])
    assert Allowance(unlimited=True).restrict_to_queues([MAIL]).get_confirmed_message_count(MAIL) is None


def test_audit_log_gets_the_confirmed_total():
    for allowance, total in (
        (Allowance(Allowance.from_losses([ORDERS, MAIL]).limits, spare=4), 19),
        (Allowance.from_losses([ORDERS, replace(MAIL, messages=None)]), "unknown"),
    ):
        assert allowance.to_audit_log_details() == {"confirmed_messages": total}
    assert Allowance().to_audit_log_details() == {}


def test_unlimited_allowance_covers_no_side_effect_and_no_listed_queue():
    allowance = Allowance(Allowance.from_losses([replace(MAIL, messages=0)]).limits, unlimited=True)
    allowance.check_losses_within_limits([ORDERS])
    for loss in (replace(ORDERS, is_side_effect=True), MAIL):
        with pytest.raises(MoreThanConfirmedError):
            allowance.check_losses_within_limits([loss])
