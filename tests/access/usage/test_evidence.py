"""Storage limits, coverage, blind spots and parsing, without a broker."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.access.usage import coverage, events, sampler, store
from brokers.access.usage.authors import hash_object_identity
from brokers.access.usage.channels import ChannelTracker, CounterKey, OpenChannel
from brokers.access.usage.events import Pid
from brokers.access.usage.evidence import read_user_activity
from brokers.access.usage.interpreter import EventInterpreter
from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation, UsageSource
from brokers.access.usage.store import ActivityBatch, ActivityKey
from brokers.access.usage.tasks import delete_old_usage
from brokers.core.clock import DAY_MS, now_ms
from brokers.polling.fetching.capability_cache import CachedCapabilities
from brokers.rabbitmq.libraries.client_names import normalize_client_name
from brokers.rabbitmq.libraries.generated_names import build_regex_for_generated_name
from tests.access.usage.conftest import cover, observe
from tests.support.builders import make_broker
from tests.support.cases import all_cases

_PARTS = st.one_of(st.text(max_size=6), st.uuids().map(str), st.integers(0, 10**14).map(str))


@given(st.sampled_from(["", "amq.gen-"]), st.lists(_PARTS, max_size=4))
def test_generated_pattern_matches_the_original_name(prefix, parts):
    name = prefix + ".".join(parts)
    assert re.fullmatch(build_regex_for_generated_name(name) or re.escape(name), name)


@all_cases(
    ("name", "label"),
    [
        ("checkout-7d9f8b6c5d-x2x4z", "checkout-*"),
        ("rabbitConnectionFactory#5b7a8434:0", "rabbitConnectionFactory#*:*"),
        ("s3-uploader", "s3-uploader"),
    ],
)
def test_instance_ids_are_removed_from_client_names(name, label):
    assert normalize_client_name(name) == label


@all_cases(
    ("line", "expected"),
    [
        # RabbitMQ 3.10 doesn't name the permission.
        (
            (
                "operation queue.declare caused a channel exception access_refused: access to queue 'zz'y' "
                "in vhost 'v' refused for user 'u'\n"
            ),
            ("u", "v", "queue", "zz'y", "queue.declare"),
        ),
        (
            (
                "operation basic.publish caused a channel exception access_refused: write access to topic 'key' in "
                "exchange 'amq.topic' in vhost 'v' refused for user 'u'\n"
            ),
            ("u", "v", "topic", "amq.topic", "basic.publish"),
        ),
        ("access to vhost '/' refused for user 'u'\n", ("u", "/", "vhost", "/", "connection.open")),
        ("access to vhost '/' refused for user 'u': connection limit (1) is reached\n", None),
    ],
)
def test_access_refusals_are_parsed(line, expected):
    assert events.parse_access_refused_log_message(line.encode()) == expected


def test_channel_closed_between_samples_is_recorded_as_missed():
    channels, batch = ChannelTracker(), ActivityBatch()
    for number in ("1.0", "2.0"):
        channels.record_channel_opened(Pid("n", "1", number), OpenChannel("cron", "v", "", 0))
        channels.record_channel_closed(Pid("n", "1", number), 10)
    channels.record_channel_opened(Pid("n", "1", "3.0"), OpenChannel("before-restart", "v", "", 0))
    channels.record_connection_closed(Pid("n", "2", "9.0"))
    counters = {CounterKey(number, "v", UsageOperation.PUBLISH, "orders"): 1 for number in ("1.0", "3.0")}
    channels.record_counter_increases("n", counters, 20, batch)
    assert [(key.user, key.operation) for key in batch.rows] == [("cron", "publish"), ("cron", "unsampled_channel")]


def test_automatic_deletion_of_a_reply_queue_is_not_recorded():
    interpreter = EventInterpreter(ChannelTracker())
    for name in ("reply.0f8fad5b-d9cb-469f-a165-70867728950e", "expired"):
        interpreter.handle_event("queue.deleted", {"name": name, "user_who_performed_action": "rmq-internal"}, 1)
    assert [change.subject for change in interpreter.changes] == [hash_object_identity("queue", "", "expired")]


@pytest.mark.django_db
def test_usage_storage_is_limited_in_size(monkeypatch):
    for name, limit in (("MAX_USER_ROWS", 5), ("MAX_USER_CLIENTS", 2), ("MAX_FAILURE_ROWS", 3), ("MAX_ROWS", 12)):
        monkeypatch.setattr(store, name, limit)
    broker, now = make_broker(), now_ms()
    cover(broker, days=1)
    observe(
        broker,
        *(ActivityKey("rpc", "v", "consume", "queue", f"amq.gen-{number:022}") for number in range(50)),
        at_ms=now - 9,
    )
    observe(
        broker, *(ActivityKey("many", "v", "consume", "queue", f"q{number}") for number in range(50)), at_ms=now - 8
    )
    observe(broker, *(ActivityKey("named", "v", "connect", client=f"c{number}") for number in range(50)), at_ms=now - 7)
    observe(broker, *(ActivityKey(f"guess\0{number}", "", "failed_sign_in") for number in range(50)))
    assert Observation.objects.count() == 1 + 6 + 3 + 3
    assert [spot.code for spot in read_user_activity(broker, "many", "v", 0).get_monitoring_limitations("read")] == [
        "overflow"
    ]

    observe(broker, *(ActivityKey(f"user{number}", "v", "sign_in") for number in range(3)))
    usage = read_user_activity(broker, "rpc", "v", 0)
    assert (usage.uses, usage.coverage[UsageSource.EVENTS].first_ms) == ((), now - 8)


@pytest.mark.django_db
def test_each_gap_in_usage_data_has_a_reason():
    broker, minute = make_broker(), 60_000
    for at in (10, 11, 20):
        coverage.mark_data_source_running(broker.pk, UsageSource.EVENTS, at * minute)
    coverage.mark_data_source_stopped(broker.pk, UsageSource.EVENTS, "Queue full.")
    events = coverage.read_coverage(broker.pk, 0, 25 * minute)[UsageSource.EVENTS]
    gaps = [(gap.from_ms // minute, gap.to_ms // minute, gap.reason) for gap in events.gaps]
    assert gaps == [(11, 20, coverage.NOT_RUNNING), (20, 25, "Queue full.")]
    assert (events.covered_ms, events.active) == (minute, False)


@pytest.mark.django_db
def test_unknown_exchange_warning_clears_when_the_channel_closes():
    broker, now = make_broker(), now_ms()
    cover(broker, days=1)

    def codes():
        return [spot.code for spot in read_user_activity(broker, "app", "v", 0).get_monitoring_limitations("write")]

    observe(broker, ActivityKey("app", "v", "unknown_publish"), ActivityKey("app", "v", "polled"), at_ms=now - 3)
    observe(broker, ActivityKey("app", "v", "publish", "exchange", "orders"), at_ms=now - 2)
    assert codes() == ["unknown_exchanges"]
    observe(broker, ActivityKey("app", "v", "polled"), at_ms=now - 1)
    assert codes() == []


@pytest.mark.django_db
def test_channels_are_not_sampled_if_message_rates_are_disabled(monkeypatch):
    capabilities = CachedCapabilities("4.3.6", {"n": "http://127.0.0.1:15692"}, counts=False)
    monkeypatch.setattr(sampler.capability_cache, "decode_capabilities", lambda _: capabilities)
    channels = sampler.ChannelSampler(make_broker(), ChannelTracker())
    channels.sample_channel_counters_if_due(ActivityBatch())
    assert "rates_mode is none" in channels.error


@pytest.mark.django_db
def test_restoring_an_old_backup_leaves_a_gap_in_usage_data():
    broker = make_broker()
    for at_ms in (10, 20, 900):
        coverage.mark_data_source_stopped_if_stale(broker.pk, UsageSource.EVENTS, at_ms - 100)
        coverage.mark_data_source_running(broker.pk, UsageSource.EVENTS, at_ms, continuous=True)
    [gap] = coverage.read_coverage(broker.pk, 0, 900)[UsageSource.EVENTS].gaps
    assert (gap.from_ms, gap.to_ms) == (20, 900)


@pytest.mark.django_db
def test_usage_records_are_deleted_after_400_days_of_inactivity():
    broker = make_broker()
    for days in (399, 401):
        observe(broker, ActivityKey(f"user{days}", "v", "sign_in"), at_ms=now_ms() - days * DAY_MS)
    delete_old_usage()
    assert list(Observation.objects.values_list("user", flat=True)) == ["user399"]
