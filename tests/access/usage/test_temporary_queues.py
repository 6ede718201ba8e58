"""The usage of temporary queues is stored by family, and suggestions cover each queue."""

from dataclasses import replace

import pytest

from brokers.access.suggestions.observed import build_observed_operation
from brokers.access.usage import store
from brokers.access.usage.channels import ChannelTracker
from brokers.access.usage.evidence import read_user_activity
from brokers.access.usage.interpreter import EventInterpreter
from brokers.access.usage.models import UsageState
from brokers.access.usage.owners import load_queue_owners
from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from dashboard.access.queries.usage import _summarize_usage_by_permission
from tests.access.reviews.test_suggestions import access, consumer, evidence, suggest, with_queues
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = pytest.mark.django_db
EXPIRES = ['{<<"x-expires">>,signedint,10000}']
POD = "cache.web-7d9f8c6b5d-xkqz{}"
TENANT = "tenant.100{}.events"
DEVICE = "mqtt-subscription-door-{}qos1"


@pytest.fixture
def shop():
    broker = make_broker()
    UsageState.objects.get_or_create(broker=broker)
    return broker


def use_queues(broker, form, values, **settings):
    """Declare and consume queues, with each event in its own batch."""
    interpreter = EventInterpreter(ChannelTracker(b""))
    actor = {"vhost": "shop", "user_who_performed_action": "app"}
    for name in map(form.format, values):
        for key, fields in (("queue.created", {"name": name, **settings}), ("consumer.created", {"queue": name})):
            interpreter.handle_event(key, actor | fields, now_ms())
            store.save_batch(broker.pk, interpreter.batch)
            interpreter.start_batch()


def store_queue(broker, name, **settings):
    queue = snapshot_queue("shop", name, detail=QueueDetail(durable=True, **settings), ready=0)
    append_snapshot(broker, {Kind.QUEUE: [queue]})


def read_uses(broker):
    return read_user_activity(broker, "app", "shop", 0).uses


def read_fixed_names(broker):
    return {use.name for use in read_uses(broker) if not use.pattern}


def suggest_beside(broker, other, **fields):
    objects = replace(with_queues(other), **fields)
    seen = evidence(*(build_observed_operation(use, objects) for use in read_uses(broker)))
    return suggest(seen, objects, others={"other": consumer(other, objects=objects)})


@pytest.mark.parametrize(
    ("form", "settings", "named"),
    [
        (POD, {"arguments": EXPIRES}, 0),
        ("celeryev.0b9f1c52-7a51-4c0e-9d0b-5e3f8a6c2d1{}", {"auto_delete": True}, 0),
        ("spring.gen-MRBv9sqISkuCiPfOYfpo4{}", {"exclusive": True}, 0),
        ("amq.gen-JzTY20BRgKO-HjmUJj0wL{}", {"exclusive": True}, 0),
        ("cache.3f2a9c0d4b5{}", {"arguments": EXPIRES}, 3),
        ("cache.471{}", {"exclusive": True}, 3),
        (DEVICE, {"auto_delete": True}, 3),
    ],
)
def test_family_shares_its_rows_and_keeps_its_permissions(shop, form, settings, named):
    use_queues(shop, form, "24567", **settings)
    assert len(read_uses(shop)) == 2 * (named + 1)
    suggestion = suggest_beside(shop, "cache.orders")
    assert [access(suggestion, name) for name in (*map(form.format, "269"), "cache.orders")] == ["cwr"] * 3 + [""]
    assert suggestion.is_recommended


@pytest.mark.parametrize("form", [TENANT, DEVICE])
@pytest.mark.parametrize(("values", "is_complete"), [("1", True), ("13456", False)])
def test_suggestion_excludes_another_users_queue(shop, form, values, is_complete):
    use_queues(shop, form, values, auto_delete=True)
    suggestion = suggest_beside(shop, form.format(2))
    assert [access(suggestion, form.format(value)) for value in (values[-1], 2, 9)] == ["cwr", "", ""]
    assert suggestion.is_recommended == ("family" not in suggestion.limits) == is_complete


@pytest.mark.parametrize(("other", "by_policy"), [("mqtt-subscription-billingqos1", False), (DEVICE.format(2), True)])
def test_suggestion_excludes_another_users_session(shop, other, by_policy):
    use_queues(shop, DEVICE, "13456", auto_delete=True)
    plain = frozenset([other] if by_policy else [])
    assert access(suggest_beside(shop, other, temporary=frozenset({other}), plain=plain), other) == ""


def test_suggestion_excludes_another_users_masstransit_endpoint(shop):
    form = "web_{}_endpoint_kd4oyyfxjyyfyq3jbdp8tsn3rj"
    use_queues(shop, form, ["Api"], arguments=EXPIRES)
    suggestion = suggest_beside(shop, form.format("Billing"))
    assert [access(suggestion, form.format(name)) for name in ("Api", "Billing")] == ["cwr", ""]


def test_names_are_kept_beside_a_lasting_queue_of_the_same_form(shop):
    store_queue(shop, TENANT.format(2))
    use_queues(shop, TENANT, "13456", auto_delete=True)
    assert read_fixed_names(shop) == set(map(TENANT.format, "13456"))


@pytest.mark.parametrize("form", [TENANT, DEVICE, POD])
def test_lasting_queues_keep_their_own_rows(shop, form):
    use_queues(shop, form, "2456", exclusive=True)
    store_queue(shop, form.format(8), exclusive=True)  # An earlier queue with the same name.
    before = len(read_uses(shop))
    use_queues(shop, form, "89", durable=True)
    assert len(read_uses(shop)) == before + 4


def test_unread_queues_join_a_family_that_expires_by_policy(shop):
    store_queue(shop, POD.format(2), effective_policy={"expires": 60_000})
    batch = store.ActivityBatch()
    batch.add(store.ActivityKey("app", "shop", "consume", "queue", POD.format(2)), now_ms())
    store.save_batch(shop.pk, batch)
    use_queues(shop, POD, "456", durable=True)
    assert [bool(use.pattern) for use in read_uses(shop)] == [True, True]


@pytest.mark.parametrize(("form", "owners"), [("cache.3f2a9c0d4b5{}", {"app"}), (TENANT, set())])
def test_only_random_names_belong_to_their_familys_user(shop, form, owners):
    use_queues(shop, form, "2456", exclusive=True)
    assert load_queue_owners(shop, 0, ())["shop"].find_owners(form.format(9)) == owners


def test_page_lists_earlier_rows_under_their_family(shop):
    use_queues(shop, "{}", (POD.format(2), "orders"))
    use_queues(shop, POD, "4", auto_delete=True)
    configure, *_ = _summarize_usage_by_permission(read_user_activity(shop, "app", "shop", 0))
    assert [line.names for line in configure.lines] == [("orders", "cache.web-*")]


def test_page_shows_no_wildcard_for_uuids(shop):
    use_queues(shop, "0c7f3a52-9d1e-4b6a-8f27-5e4d3c2b1a0{}", "12", exclusive=True)
    configure, *_ = _summarize_usage_by_permission(read_user_activity(shop, "app", "shop", 0))
    assert [line.names for line in configure.lines] == [("(generated names)",)]
