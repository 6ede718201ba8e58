"""Tests for preparing a message for republishing: its target, and which headers are removed or kept."""

from django.http import QueryDict

from brokers.messages.content.replay_headers import REPLAY_KEY, read_publish_id
from brokers.messages.ledger.spec import ReplaySpec, Target
from brokers.messages.sending.preparing.outgoing import REPLAYS, MessagePreparer
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, decode_properties, encode_properties
from dashboard.messages.actions.replay_request import DEFAULTS
from dashboard.messages.forms.replay import ReplayForm
from tests.support.cases import all_cases

DEATH = Field(
    "A",
    (
        Field(
            "F",
            (
                (b"queue", Field("S", b"work")),
                (b"reason", Field("S", b"rejected")),
                (b"exchange", Field("S", b"orders")),
                (b"routing-keys", Field("A", (Field("S", b"order.created"), Field("S", b"copy")))),
            ),
        ),
    ),
)
HEADERS = (
    (b"x-death", DEATH),
    (b"x-first-death-queue", Field("S", b"work")),
    (b"x-first-death-reason", Field("S", b"rejected")),
    (b"CC", Field("A", (Field("S", b"copy"),))),
    (b"price", Field("f", 1.5)),
    (b"tenant", Field("u", 7)),
)


def build_message(headers=HEADERS):
    properties = encode_properties(
        Properties(headers=headers, delivery_mode=2, expiration=b"5000", user_id=b"shop", priority=3)
    )
    return Delivery(1, False, b"", b"dead", properties, b"body")


def preparer(target=None, *, impersonates=False):
    return MessagePreparer(target or Target(), "token", hold_after=3, impersonates=impersonates)


def test_default_target_is_original_exchange_and_key():
    out = preparer().prepare(build_message(), "0-1")
    assert (out.exchange, out.routing_key, out.held) == (b"orders", b"order.created", "")
    sent = decode_properties(out.properties)
    names = dict(sent.headers)
    assert (names[b"price"], names[b"tenant"]) == (Field("f", 1.5), Field("u", 7))
    assert not {b"x-death", b"x-first-death-queue", b"CC"} & set(names)
    assert (sent.expiration, sent.user_id, sent.delivery_mode, sent.priority) == (None, None, 2, 3)
    assert names[b"x-warren-deaths"] == DEATH


def test_ordinary_message_keeps_its_ttl():
    never_died = build_message(headers=((REPLAYS, Field("I", 9)), (b"price", Field("f", 1.5))))
    out = preparer(Target("queue", queue="parked")).prepare(never_died, "0-1")
    assert (out.held, decode_properties(out.properties).expiration) == ("", b"5000")


def test_moved_message_remembers_its_original_exchange_and_key():
    properties = encode_properties(Properties(headers=((b"price", Field("f", 1.5)),), expiration=b"5000"))
    moved = preparer(Target("queue", queue="parked")).prepare(
        Delivery(1, False, b"orders", b"order.created", properties, b"body"), "0-1"
    )
    assert (moved.exchange, moved.routing_key) == (b"", b"parked")
    # After a second move, the message still returns to its original exchange, key and TTL.
    on = preparer(Target("queue", queue="other")).prepare(
        Delivery(1, False, b"", b"parked", moved.properties, b"body"), "1-1"
    )
    back = preparer().prepare(Delivery(1, False, b"", b"other", on.properties, b"body"), "2-1")
    assert (back.exchange, back.routing_key, back.held) == (b"orders", b"order.created", "")
    assert decode_properties(back.properties).expiration == b"5000"


def test_another_users_id_moves_to_a_header():
    message = build_message((*HEADERS, (b"x-warren-user-id", Field("S", b"earlier"))))
    headers = decode_properties(preparer().prepare(message, "0-1").properties).headers
    assert [value for name, value in headers if name == b"x-warren-user-id"] == [Field("S", b"shop")]


def test_user_id_is_kept_if_the_sender_has_the_impersonator_tag():
    assert decode_properties(preparer(impersonates=True).prepare(build_message(), "0-1").properties).user_id == b"shop"


def test_replay_key_header_is_kept_on_a_second_replay():
    first = preparer().prepare(build_message(), "0-1")
    again = preparer().prepare(build_message((*HEADERS, (REPLAY_KEY, Field("S", first.key)))), "7-7")
    assert again.key == first.key == b"token-0-1"
    assert first.key in again.properties
    assert read_publish_id(again.properties) == b"token-7-7"


@all_cases(
    ("target", "place"),
    [
        (Target("queue", queue="back"), (b"", b"back")),
        (Target("own_queue"), (b"", b"work")),
        (Target("exchange", exchange="e", key="k"), (b"e", b"k")),
        (Target("exchange", exchange="e"), (b"e", b"order.created")),
    ],
)
def test_explicit_target_sets_exchange_and_key(target, place):
    out = preparer(target).prepare(build_message(), "0-1")
    assert (out.exchange, out.routing_key) == place


def test_unknown_source_queue_never_falls_back_to_the_exchange():
    spring = ((b"x-original-exchange", Field("S", b"orders")), (b"x-original-routingKey", Field("S", b"order.created")))
    out = preparer(Target("own_queue")).prepare(build_message(spring), "0-1")
    assert "Choose a target queue" in out.held


def test_archived_message_is_replayed_to_its_original_exchange():
    out = preparer().prepare(build_message(((b"x-warren-deaths", DEATH),)), "0-1")
    assert (out.exchange, out.routing_key) == (b"orders", b"order.created")


def test_message_without_headers_is_skipped_as_its_origin_is_unknown():
    assert "where the message came from" in preparer().prepare(build_message(()), "0-1").held


@all_cases(
    ("headers", "place"),
    [
        ({b"x-original-exchange": b"orders", b"x-original-routingKey": b"created"}, (b"orders", b"created")),
        ({b"NServiceBus.FailedQ": b"billing"}, (b"", b"billing")),
        ({b"MT-Fault-InputAddress": b"rabbitmq://host/shop/billing?durable=true"}, (b"", b"billing")),
    ],
)
def test_target_is_read_from_client_library_headers(headers, place):
    told = tuple((name, Field("S", value)) for name, value in headers.items())
    out = preparer().prepare(build_message(told), "0-1")
    assert (out.exchange, out.routing_key, out.held) == (*place, "")
    assert headers.keys().isdisjoint(dict(decode_properties(out.properties).headers))


def test_message_of_unknown_origin_is_not_sent():
    assert "where the message came from" in preparer().prepare(build_message(((b"tenant", Field("u", 7)),)), "0-1").held


def test_limit_of_three_replays_per_message_can_be_overridden() -> None:
    assert DEFAULTS.hold_after == 3
    form = ReplayForm(QueryDict("vhost=/&name=dlq&often=1"))
    assert form.is_valid()
    spec = form.to_spec()
    assert isinstance(spec, ReplaySpec)
    often = spec.hold_after
    assert preparer().prepare(build_message((*HEADERS, (REPLAYS, Field("l", 3)))), "1-1").held
    made = MessagePreparer(Target(), "token", hold_after=often, impersonates=False)
    assert not made.prepare(build_message((*HEADERS, (REPLAYS, Field("l", 3)))), "1-1").held
