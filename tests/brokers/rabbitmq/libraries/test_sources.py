"""Finding a message's source queue in the topology."""

from brokers.messages.content.source.claims import Claims
from brokers.messages.content.source.finder import SourceFinder
from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.management.structs import Binding, Exchange, Queue
from brokers.topology.reading import Topology
from tests.support.cases import all_cases
from tests.support.simulated.topologies import build_topology

MANY = " ".join(f"a{number}" for number in range(30))
# The dead-letter queue, the subscribers, the queues that dead-letter to it, and the source.
CASES = {
    "one subscriber": ("error", "ship", "", "ship"),
    "two subscribers": ("error", "ship bill", "", ""),
    "one dead-letters here": ("error", "ship bill", "ship other", "ship"),
    "both dead-letter here": ("error", "ship bill", "ship bill", ""),
    "named after one": ("ship.dlq", "ship bill", "", "ship"),
    "name and settings disagree": ("ship.dlq", "ship bill", "bill", ""),
    "source was unbound": ("error", "bill", "ship", ""),
    "source was deleted": ("ship.dlq", "bill", "", ""),
    "no subscriber": ("error", "", "ship", ""),
    "no subscriber, but named after one": ("ship.dlq", "", "ship", "ship"),
    "one of many": ("error", "ship bill", f"{MANY} ship", "ship"),
    "two of many": ("error", "ship a0", f"{MANY} ship", ""),
}


def build_shop(dead: str, subscribers: str, feeders: str = "") -> Topology:
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
    names = {dead, "bill.dlq", *subscribers.split(), *feeders.split()}
    return build_topology(
        [Queue(name=name, vhost="/", arguments=arguments if name in feeders.split() else {}) for name in names],
        [Exchange(name="orders", vhost="/", type="topic")],
        [
            Binding(source="orders", vhost="/", destination=name, destination_type="queue", routing_key="#")
            for name in subscribers.split()
        ],
    )


def build_claims(dead: str) -> Claims:
    return Claims((b"", dead.encode()), record=Origin(b"orders", (b"created",), "", ""))


@all_cases(("dead", "subscribers", "feeders", "source"), CASES.values(), ids=CASES)
def test_source_is_the_only_queue_that_fits(dead: str, subscribers: str, feeders: str, source: str) -> None:
    assert SourceFinder(dead, build_shop(dead, subscribers, feeders)).check_claims(build_claims(dead)).queue == source


@all_cases(
    ("dead", "deleted", "remaining", "source"),
    [("error", "mail", "ship", ""), ("error", "ship.v1", "ship.v2", "ship.v2"), ("ship.dlq", "mail", "ship", "ship")],
)
def test_remaining_subscriber_is_no_substitute(dead: str, deleted: str, remaining: str, source: str) -> None:
    former = SourceFinder(dead, build_shop(dead, f"{deleted} {remaining}"))
    found = SourceFinder(dead, build_shop(dead, remaining), former=former).check_claims(build_claims(dead))
    assert (found.queue, found.is_uncertain) == (source, not source)
