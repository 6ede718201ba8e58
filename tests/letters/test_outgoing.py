"""What a letter looks like when it is published again: what must go is left out, all else keeps its bytes."""

from django.http import QueryDict

from brokers.messages.replay.outgoing import REPLAY_KEY, REPLAYS, Preparer, key_of
from brokers.messages.replay.spec import Target
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, decode, encode
from dashboard.acting.replay_request import ReplayRequest
from dashboard.forms.replay import ReplayForm, values_of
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


def letter(headers=HEADERS):
    properties = encode(Properties(headers=headers, delivery_mode=2, expiration=b"5000", user_id=b"shop", priority=3))
    return Delivery(1, False, b"", b"dead", properties, b"body")


def preparer(target=None, *, impersonates=False):
    return Preparer(target or Target(), "token", hold_after=3, impersonates=impersonates)


def test_it_goes_to_its_first_exchange_with_its_first_key():
    out = preparer().prepare(letter(), "0-1")
    assert (out.exchange, out.routing_key, out.held) == (b"orders", b"order.created", "")
    sent = decode(out.properties)
    names = dict(sent.headers)
    assert (names[b"price"], names[b"tenant"]) == (Field("f", 1.5), Field("u", 7))
    assert not {b"x-death", b"x-first-death-queue", b"CC"} & set(names)
    assert (sent.expiration, sent.user_id, sent.delivery_mode, sent.priority) == (None, None, 2, 3)
    assert names[b"x-warren-deaths"] == DEATH


def test_a_message_that_never_died_keeps_its_time_to_live_and_may_be_moved_often():
    never_died = letter(headers=((REPLAYS, Field("I", 9)), (b"price", Field("f", 1.5))))
    out = preparer(Target("queue", queue="parked")).prepare(never_died, "0-1")
    assert (out.held, decode(out.properties).expiration) == ("", b"5000")


def test_a_moved_message_still_knows_where_it_was_published():
    properties = encode(Properties(headers=((b"price", Field("f", 1.5)),), expiration=b"5000"))
    moved = preparer(Target("queue", queue="parked")).prepare(
        Delivery(1, False, b"orders", b"order.created", properties, b"body"), "0-1"
    )
    assert (moved.exchange, moved.routing_key) == (b"", b"parked")
    # It can be moved on, and goes back to its exchange with its first key and its time to live.
    on = preparer(Target("queue", queue="other")).prepare(
        Delivery(1, False, b"", b"parked", moved.properties, b"body"), "1-1"
    )
    back = preparer().prepare(Delivery(1, False, b"", b"other", on.properties, b"body"), "2-1")
    assert (back.exchange, back.routing_key, back.held) == (b"orders", b"order.created", "")
    assert decode(back.properties).expiration == b"5000"


def test_an_impersonator_keeps_the_user():
    assert decode(preparer(impersonates=True).prepare(letter(), "0-1").properties).user_id == b"shop"


def test_a_letter_keeps_its_replay_key():
    first = preparer().prepare(letter(), "0-1")
    again = preparer().prepare(letter((*HEADERS, (REPLAY_KEY, Field("S", first.key)))), "7-7")
    assert key_of(again.properties) == first.key == b"token-0-1"


@all_cases(
    ("target", "place"),
    [
        (Target("queue", queue="back"), (b"", b"back")),
        (Target("own_queue"), (b"", b"work")),
        (Target("exchange", exchange="e", key="k"), (b"e", b"k")),
        (Target("exchange", exchange="e"), (b"e", b"order.created")),
    ],
)
def test_it_goes_where_it_is_told(target, place):
    out = preparer(target).prepare(letter(), "0-1")
    assert (out.exchange, out.routing_key) == place


def test_a_letter_that_names_no_queue_goes_to_its_first_exchange():
    spring = ((b"x-original-exchange", Field("S", b"orders")), (b"x-original-routingKey", Field("S", b"order.created")))
    out = preparer(Target("own_queue")).prepare(letter(spring), "0-1")
    assert (out.exchange, out.routing_key, out.held) == (b"orders", b"order.created", "")


def test_a_letter_that_was_put_back_still_has_its_origin():
    out = preparer().prepare(letter(((b"x-warren-deaths", DEATH),)), "0-1")
    assert (out.exchange, out.routing_key) == (b"orders", b"order.created")


def test_a_letter_without_deaths_has_no_origin():
    assert "where the message came from" in preparer().prepare(letter(()), "0-1").held


@all_cases(
    ("headers", "place"),
    [
        ({b"x-original-exchange": b"orders", b"x-original-routingKey": b"created"}, (b"orders", b"created")),
        ({b"NServiceBus.FailedQ": b"billing"}, (b"", b"billing")),
        ({b"MT-Fault-InputAddress": b"rabbitmq://host/shop/billing?durable=true"}, (b"", b"billing")),
    ],
)
def test_a_letter_that_a_client_library_put_aside_goes_where_it_came_from(headers, place):
    told = tuple((name, Field("S", value)) for name, value in headers.items())
    out = preparer().prepare(letter(told), "0-1")
    assert (out.exchange, out.routing_key, out.held) == (*place, "")
    assert dict(told).items() <= dict(decode(out.properties).headers).items()


def test_a_letter_without_an_origin_is_held():
    assert "where the message came from" in preparer().prepare(letter(((b"tenant", Field("u", 7)),)), "0-1").held


def test_letters_that_were_replayed_often_are_sent_where_that_is_asked_for() -> None:
    assert ReplayRequest("/", "dlq").spec.hold_after == 3
    form = ReplayForm(values_of(QueryDict("vhost=/&queue=dlq&often=1")))
    assert form.is_valid()
    often = form.as_request(None).spec.hold_after
    assert preparer().prepare(letter((*HEADERS, (REPLAYS, Field("l", 3)))), "1-1").held
    made = Preparer(Target(), "token", hold_after=often, impersonates=False)
    assert not made.prepare(letter((*HEADERS, (REPLAYS, Field("l", 3)))), "1-1").held
