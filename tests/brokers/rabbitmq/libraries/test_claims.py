"""Headers that are inherited, stale or forged, checked against a topology."""

from brokers.messages.content.source.claims import read_claims
from brokers.messages.content.source.finder import SourceFinder
from brokers.messages.ledger.spec import Target
from brokers.messages.sending.preparing.outgoing import MessagePreparer
from brokers.messages.sending.routing.chooser import CONFLICT
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.libraries import read_message
from brokers.rabbitmq.management.structs import Binding, Exchange, Queue
from tests.brokers.rabbitmq.libraries.samples import Sample
from tests.support.cases import all_cases
from tests.support.simulated.topologies import build_topology

# Each queue's binding, and its dead-letter exchange and key.
QUEUES = {
    "billing": (("orders", "order.*"), ("", "shared")),
    "mail": (("orders", "order.*"), ("", "shared")),
    "ledger": (("entries", "entry"), ("", "shared")),
    "print": (("invoices", "invoice"), ("dlx", "print")),
    "print.dlq": (("dlx", "print"), None),
    "shared": (("dlx", "mail"), None),
    "later": (None, ("", "billing")),
    "sms": (("invoices", "sms"), None),
    "again": (None, ("orders", "order.paid")),
    "mail.dlq": (None, None),
    "parking": (None, None),
    "error.entry": (None, None),
}


def build_queue(name, dead_letters_to):
    arguments = dict(zip(["x-dead-letter-exchange", "x-dead-letter-routing-key"], dead_letters_to or (), strict=False))
    return Queue(name=name, vhost="/", arguments=arguments)


TOPOLOGY = build_topology(
    [build_queue(name, dead) for name, (_, dead) in QUEUES.items()],
    [Exchange(name=name, type="topic") for name in ("orders", "entries", "invoices", "dlx")],
    [
        Binding(source=bound[0], routing_key=bound[1], destination=name, destination_type="queue")
        for name, (bound, _) in QUEUES.items()
        if bound
    ],
)


def died(*deaths):
    """Return RabbitMQ's headers for (queue, reason, exchange, key) entries, which are oldest first."""
    entries = [
        {"queue": queue, "reason": reason, "exchange": exchange, "routing-keys": [key]}
        for queue, reason, exchange, key in reversed(deaths)
    ]
    return {"x-death": entries, "x-first-death-queue": deaths[0][0], "x-first-death-reason": deaths[0][1]}


def spring(exchange, key):
    return {"x-original-exchange": exchange, "x-original-routingKey": key}


BILLING = "billing", "rejected", "orders", "order.paid"
LATER = "later", "expired", "", "later"
PRINT = "print", "rejected", "invoices", "invoice"
LEDGER = "ledger", "rejected", "entries", "entry"
# The dead-letter queue, and the exchange and key that the message arrived with.
OWN = "print.dlq", b"dlx", b"print"
SHARED = "shared", b"", b"shared"
PARKED = "parking", b"", b"parking"
KEEP = Target("own_queue", keep_routing_key=True)


def prepare(place, headers, target=KEEP):
    queue, exchange, key = place
    message = Sample(queue, headers, "{}", {}).message
    preparer = MessagePreparer(target, "new", hold_after=3, impersonates=False, sources=SourceFinder(queue, TOPOLOGY))
    return preparer.prepare(Delivery(1, False, exchange, key, message.properties, message.body), "1")


CASES = {
    "inherited retry, republished": (OWN, died(BILLING, LATER) | spring("invoices", "invoice"), "print", "invoice"),
    "inherited rejection, republished": (OWN, died(BILLING) | spring("invoices", "invoice"), "print", "invoice"),
    "inherited, then rejected on 3.10": (SHARED, died(BILLING, LATER, LEDGER), "ledger", "entry"),
    "inherited delay, then rejected on 3.10": (OWN, died(LATER, PRINT), "print", "invoice"),
    "inherited, then expired on 3.10": (OWN, died(BILLING, ("print", "expired", *PRINT[2:])), "print", "invoice"),
    "inherited library record": (OWN, died(PRINT) | spring("entries", "entry"), "print", "invoice"),
    "queue in the routing key": (("shared", b"dlx", b"mail"), spring("orders", "order.paid"), "mail", "order.paid"),
    "parked by the consumer": (PARKED, died(BILLING, LATER), "billing", "order.paid"),
    "retry queue with any name": (SHARED, died(LATER), "billing", "billing"),
    "retry through a fan-out": (
        ("mail.dlq", b"", b"mail.dlq"),
        died(("again", "expired", "", "again")),
        "mail",
        "order.paid",
    ),
    "deleted retry queue": (OWN, died(("retry.30s", "expired", "", "retry.30s")), "print", "print"),
    "Watermill's topic is a key": (PARKED, {"topic_poisoned": "entry"}, "ledger", "entry"),
}


@all_cases(("place", "headers", "queue", "key"), CASES.values(), ids=CASES)
def test_message_returns_to_its_own_queue(place, headers, queue, key):
    outgoing = prepare(place, headers)
    assert (outgoing.held, outgoing.destination.queue, outgoing.routing_key.decode()) == ("", queue, key)
    assert prepare(place, headers, Target()).destination.queue == queue


CONFLICTS = {
    "inherited x-death": (OWN, died(BILLING, LATER)),
    "inherited history": (OWN, {"x-warren-deaths": died(BILLING)["x-death"]}),
    "inherited record": (OWN, spring("entries", "entry")),
    "neither claim fits": (PARKED, died(BILLING) | spring("entries", "entry")),
    "inherited rejection, shared with a republisher": (SHARED, died(BILLING) | spring("invoices", "sms")),
    "inherited rejection, then overflow": (SHARED, died(BILLING, ("ledger", "maxlen", *LEDGER[2:]))),
    "two claims fit": (SHARED, died(BILLING) | spring("entries", "entry")),
}


@all_cases(("place", "headers"), CONFLICTS.values(), ids=CONFLICTS)
def test_conflict_holds_the_message_unless_the_user_names_a_target(place, headers):
    assert prepare(place, headers).held == prepare(place, headers, Target()).held == CONFLICT
    assert not prepare(place, headers, Target("queue", queue="print")).held


def test_a_header_that_only_the_topology_contradicts_is_followed_with_a_warning():
    outgoing = prepare(SHARED, {"x-original-queue": "print"})
    assert (outgoing.held, outgoing.destination.queue, outgoing.source.is_unexpected) == ("", "print", True)


@all_cases("record", [{"x-warren-queue": "billing"}, {"x-warren-deaths": died(BILLING)["x-death"]}])
def test_inherited_replay_headers_start_anew(record):
    replayed = {"x-warren-replays": 3, "x-warren-replay": "old", "x-warren-replay-key": "old-1"} | record
    inherited = prepare(OWN, replayed | died(PRINT))
    assert (inherited.held, inherited.replays, inherited.key) == ("", 0, b"new-1")
    assert b"billing" not in inherited.properties
    fanned_out = prepare(SHARED, replayed | died(("mail", *BILLING[1:])))
    assert (fanned_out.replays, fanned_out.key) == (3, b"old-1")


def test_history_does_not_decide_between_subscribers():
    assert prepare(SHARED, {"x-warren-deaths": died(BILLING)["x-death"]} | spring("orders", "order.paid")).held


def test_key_is_kept_for_a_target_named_like_a_dead_letter_queue():
    outgoing = prepare(SHARED, died(BILLING), Target("queue", queue="error.entry", keep_routing_key=True))
    assert outgoing.routing_key == b"order.paid"


def test_key_is_kept_unasked_if_the_error_route_depends_on_it():
    record = spring("entries", "entry")
    assert prepare(("error.entry", b"", b"error.entry"), record, Target("own_queue")).destination.must_keep_key
    assert not prepare(PARKED, record, Target("own_queue")).destination.must_keep_key


@all_cases(("place", "headers", "queue", "key"), CASES.values(), ids=CASES)
def test_group_names_the_queue_that_a_replay_chooses(place, headers, queue, key):
    name, exchange, arrival_key = place
    message = read_message(Sample(name, headers, "{}", {}).message.properties, b"{}", None, exchange, arrival_key)
    assert SourceFinder(name, TOPOLOGY).find_failure_site(read_claims(message)).queue == queue


def test_first_death_headers_name_the_source_if_x_death_was_dropped():
    outgoing = prepare(OWN, {"x-first-death-queue": "print", "x-first-death-reason": "rejected"})
    assert (outgoing.held, outgoing.destination.queue) == ("", "print")


def test_message_that_is_back_after_a_retry_failed_in_its_own_queue():
    headers = died(LEDGER, ("retry.30s", "expired", "", "retry.30s"))
    message = read_message(Sample("ledger", headers, "{}", {}).message.properties)
    assert SourceFinder("ledger", TOPOLOGY).find_failure_site(read_claims(message)) == ("ledger", "rejected")
