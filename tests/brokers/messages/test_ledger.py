"""A replay's write-ahead log. Every test also checks that another replay's log stays unchanged."""

import pytest
from django.db.models import Q

from brokers.jobs.models import Job
from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import Entry, LoggedMessage, MessageOutcome
from brokers.messages.models import LedgerBatch

INTENT, SENT, DOUBT, HELD = (MessageOutcome[name] for name in ("INTENT", "SENT", "DOUBT", "HELD"))


def log_batch(job: int, number: int, *outcomes: MessageOutcome, delivery_count: int | None = None) -> list[Entry]:
    entries = [Entry(bytes([number, index]), b"", b"q", 1, False, delivery_count) for index in range(len(outcomes))]
    ledger.log_message_batch(job, number, entries, bytes(outcomes))
    return entries


def list_outcomes(job: int) -> list[MessageOutcome]:
    return [message.outcome for message in ledger.iter_logged_messages(job)]


@pytest.fixture
def job(db):
    own, other = (Job.objects.create(kind="replay", created_ms=0).pk for _ in range(2))
    for number in range(5):
        log_batch(other, number, INTENT, MessageOutcome.DELETED, delivery_count=99)
    batches = LedgerBatch.objects.filter(job_id=other).order_by("number")
    before = list(batches.values())
    yield own
    assert list(batches.values()) == before


def test_outcomes_are_saved_for_one_batch(job, clock):
    clock.freeze(1000)
    [first], [second] = log_batch(job, 0, INTENT), log_batch(job, 1, INTENT)
    clock.advance(1)
    ledger.save_batch_outcomes(job, 0, bytes([SENT]))
    assert list(ledger.iter_logged_messages(job)) == [
        LoggedMessage(0, 0, first, SENT, 1000, 2000),
        LoggedMessage(1, 0, second, INTENT, 1000, None),
    ]


def test_deleting_an_unpublished_batch_keeps_the_others(job):
    log_batch(job, 0, SENT)
    log_batch(job, 1, INTENT)
    ledger.delete_logged_batch(job, 1)
    assert list_outcomes(job) == [SENT]


def test_decision_changes_only_the_selected_messages(job):
    log_batch(job, 0, DOUBT, DOUBT)
    log_batch(job, 1, DOUBT, DOUBT)
    log_batch(job, 2, INTENT)
    log_batch(Job.objects.create(kind="replay", created_ms=0).pk, 0, SENT, SENT)
    ledger.update_message_outcomes(job, {(0, 1): SENT, (1, 0): HELD})
    assert list_outcomes(job) == [DOUBT, SENT, HELD, DOUBT, INTENT]
    assert ledger.mark_pending_messages_as_possibly_sent(job) == [2]


def test_interruption_puts_only_unconfirmed_messages_in_doubt(job):
    log_batch(job, 0, INTENT)
    ledger.save_batch_outcomes(job, 0, bytes([SENT]))
    log_batch(job, 1, INTENT, HELD, INTENT)
    assert ledger.mark_pending_messages_as_possibly_sent(job) == [1]
    assert list_outcomes(job) == [SENT, DOUBT, HELD, DOUBT]
    assert ledger.mark_pending_messages_as_possibly_sent(job) == []


def test_resumed_replay_continues_after_its_last_batch(job):
    assert ledger.get_next_batch_number(job) == 0
    for number in (0, 2):
        log_batch(job, number, SENT)
        assert ledger.get_next_batch_number(job) == number + 1


def test_highest_delivery_count_treats_a_missing_count_as_zero(job):
    assert ledger.get_highest_delivery_count(job) is None
    for number, (count, highest) in enumerate([(None, 0), (3, 3), (2, 3)]):
        log_batch(job, number, SENT, delivery_count=count)
        assert ledger.get_highest_delivery_count(job) == highest


def test_counts_cover_all_batches(job):
    log_batch(job, 0, MessageOutcome.DELETED, HELD)
    log_batch(job, 1, MessageOutcome.DELETED)
    assert ledger.count_outcomes(job) == {MessageOutcome.DELETED: 2, HELD: 1}
    assert [ledger.count_messages_archived_by_job(job, progress) for progress in ({}, {"at_limit": 3})] == [2, 5]


def test_messages_are_filtered_and_listed_oldest_first(job):
    def list_positions(*filters):
        return [(message.batch, message.place) for message in ledger.iter_logged_messages(job, *filters)]

    log_batch(job, 2, DOUBT, DOUBT)
    log_batch(job, 1, SENT)
    log_batch(job, 0, SENT, DOUBT)
    assert list_positions([DOUBT]) == [(0, 1), (2, 0), (2, 1)]
    assert list_positions(None, Q(number=1)) == [(1, 0)]
    assert list_positions([]) == []
