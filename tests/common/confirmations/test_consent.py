"""Which tokens and expected counts confirm a destructive action."""

from dataclasses import replace

import pytest

from brokers.registry.models import Broker
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.rights import load_rights
from dashboard.common.confirmations.allowance import Allowance
from dashboard.common.confirmations.contract import (
    LIFETIME,
    NO_CONSENT,
    ConfirmationRequiredError,
    Consent,
    issue_confirmation_token,
    require_confirmation,
)
from dashboard.common.confirmations.preview import DEAD_LETTER_ROUTE, DestructiveAction, Loss, Preview
from tests.support.builders import make_user

pytestmark = pytest.mark.django_db
ACTOR = get_command_line_actor()
ORDERS = Loss("shop", "/", "orders", 10)
PURGE = Preview(DestructiveAction.OPERATION, (Broker(pk=1),), {"name": "orders", "vhost": "/"}, "Purge", (ORDERS,))
CONFIRMED = Allowance.from_losses([ORDERS])


def build_preview(**changes) -> Preview:
    return replace(PURGE, losses=(replace(ORDERS, **changes),))


def confirm(actor=ACTOR, **fields) -> Consent:
    return Consent(issue_confirmation_token(actor, PURGE), **fields)


def assert_refused(preview: Preview, consent: Consent, reason: str, *, actor=ACTOR, has_grown=False) -> None:
    with pytest.raises(ConfirmationRequiredError, match=reason) as caught:
        require_confirmation(actor, preview, consent)
    assert (caught.value.preview, caught.value.has_grown) == (preview, has_grown)


def test_only_a_harmless_action_runs_without_a_confirmation():
    empty = build_preview(messages=0)
    assert require_confirmation(ACTOR, empty, NO_CONSENT) == Allowance.from_losses(empty.losses)
    for preview in (build_preview(messages=1), build_preview(messages=None), build_preview(messages=0, consumers=1)):
        assert_refused(preview, NO_CONSENT, "This needs a confirmation")


def test_expected_count_is_a_limit_even_for_a_client_that_needs_no_confirmation():
    assert require_confirmation(ACTOR, replace(PURGE, is_explicit=True), NO_CONSENT).unlimited
    for expected in (10, 12):
        consent = replace(NO_CONSENT, expected_messages=expected)
        assert require_confirmation(ACTOR, PURGE, consent).get_confirmed_message_count(ORDERS) == expected
        assert_refused(build_preview(messages=expected + 1), consent, f"at most {expected} were", has_grown=True)
        assert_refused(build_preview(messages=None), consent, "unknown number", has_grown=True)


def test_explicit_request_needs_a_confirmation_in_a_dialog_and_for_side_effects():
    explicit = replace(PURGE, is_explicit=True)
    assert_refused(explicit, Consent(typed=""), "This needs a confirmation")
    for messages in (1, None):
        side_effect = replace(ORDERS, name="other", messages=messages, is_side_effect=True)
        assert_refused(replace(explicit, losses=(ORDERS, side_effect)), NO_CONSENT, "This needs a confirmation")


def test_expecting_no_loss_never_confirms_removing_a_dead_letter_route():
    route = replace(ORDERS, messages=0, consumers=0, kind=DEAD_LETTER_ROUTE, is_side_effect=True)
    preview = replace(PURGE, losses=(route,), is_explicit=True)
    assert_refused(preview, NO_CONSENT, "1 queue on .* will lose a dead-letter route")
    assert_refused(preview, Consent(expected_messages=0), "will lose a dead-letter route", has_grown=True)
    require_confirmation(ACTOR, preview, Consent(expected_messages=1))
    require_confirmation(ACTOR, replace(preview, losses=(replace(route, messages=9),)), confirm_preview(preview))


def confirm_preview(preview: Preview) -> Consent:
    return Consent(issue_confirmation_token(ACTOR, preview))


def test_token_works_once_and_only_for_its_user():
    ana, noor = (replace(ACTOR, rights=load_rights(make_user(name))) for name in ("ana", "noor"))
    consents = confirm(ana), confirm(ana)
    assert_refused(PURGE, Consent("mistyped\ud800"), "already used", actor=ana)
    for consent in consents:
        for other in (noor, ACTOR):
            assert_refused(PURGE, consent, "already used", actor=other)
        assert require_confirmation(ana, PURGE, consent) == CONFIRMED
        assert_refused(PURGE, consent, "already used", actor=ana)


def test_token_expires(clock):
    clock.freeze()
    first, second = confirm(), confirm()
    clock.advance(LIFETIME.total_seconds())
    assert require_confirmation(ACTOR, PURGE, first) == CONFIRMED
    clock.advance(1)
    assert_refused(PURGE, second, "expired")


def test_token_confirms_only_the_previewed_request_on_the_previewed_broker():
    for changed in (
        replace(PURGE, kind=DestructiveAction.UNDO),
        replace(PURGE, request={"name": "mail", "vhost": "/"}),
        replace(PURGE, brokers=(Broker(pk=2),)),
        replace(PURGE, brokers=(Broker(pk=1, revision=7),)),
    ):
        assert_refused(changed, confirm(), "The request has changed")
    reordered = replace(PURGE, request={"vhost": "/", "name": "orders"})
    assert require_confirmation(ACTOR, reordered, confirm()) == CONFIRMED


def test_including_new_messages_does_not_include_new_queues():
    grown = build_preview(messages=11)
    assert_refused(grown, confirm(), "would now lose 11 messages", has_grown=True)
    assert require_confirmation(ACTOR, grown, confirm(include_new=True)).get_confirmed_message_count(ORDERS) is None
    assert_refused(build_preview(name="mail"), confirm(include_new=True), "“mail”", has_grown=True)


def test_dialog_requires_the_typed_name():
    preview = replace(PURGE, typed="orders")
    for typed in ("", "order"):
        assert_refused(preview, confirm(typed=typed), "Type orders to confirm")
    for typed in (" orders ", None):
        assert require_confirmation(ACTOR, preview, confirm(typed=typed)) == CONFIRMED


def test_preview_lists_unknown_and_large_losses_first():
    counts = [(None, 0), (9, 0), (1, 1), (1, 0), (0, 2), (0, 0)]
    losses = [Loss("shop", "/", f"q{index}", *pair) for index, pair in enumerate(counts)]
    assert replace(PURGE, losses=tuple(reversed(losses))).largest_losses == losses
