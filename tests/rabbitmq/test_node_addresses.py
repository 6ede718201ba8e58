"""Where other nodes of a cluster may be asked: at their own hosts alone, since the password goes there."""

from __future__ import annotations

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.identity import Identity, may_be_one_cluster
from brokers.rabbitmq.node_addresses import management_addresses
from brokers.rabbitmq.structs import Listener, Overview, WebContext
from tests.support.cases import all_cases


def listener(node: str, port: int = 15672, ip: str = "::", protocol: str = "http") -> Listener:
    return Listener(node=node, protocol=protocol, ip_address=ip, port=port)


def addresses(entered: str, *listeners: Listener, prefix: str = "/") -> dict[str, tuple[str, ...]]:
    contexts = [WebContext(node="r@a", description="RabbitMQ Management", path=prefix)]
    return management_addresses(Overview(listeners=list(listeners), contexts=contexts), Endpoint(entered))


def test_it_asks_a_node_at_its_own_name_and_address() -> None:
    found = addresses("http://a:15672", listener("r@a"), listener("r@b", ip="10.0.0.2"), prefix="/rabbit")
    assert found == {
        "r@a": ("http://a:15672/rabbit",),
        "r@b": ("http://b:15672/rabbit", "http://10.0.0.2:15672/rabbit"),
    }


def test_it_keeps_the_scheme_of_the_entered_address() -> None:
    found = addresses("https://a", listener("r@b"), listener("r@b", 15671, protocol="https"))
    assert found == {"r@b": ("https://b:15671",)}


def test_it_takes_loopback_names_only_where_the_entered_host_is_one() -> None:
    two = listener("two@localhost", 15673, "127.0.0.1")
    assert addresses("http://rabbit.example", two) == {"two@localhost": ()}
    assert addresses("http://127.0.0.1:15672", two) == {
        "two@localhost": ("http://localhost:15673", "http://127.0.0.1:15673")
    }


@all_cases("node", ["r@", "r@b/x", "r@b:1@evil", "r@b?x", "r@b\n"])
def test_it_takes_no_node_for_a_host_whose_name_is_none(node: str) -> None:
    assert addresses("http://a", listener(node)) == {node: ()}


@all_cases(
    ("other", "one_cluster"),
    [
        (Identity("r@b", "depot"), True),
        (Identity("r@b", "yard"), False),
        (Identity("r@b"), True),
        # Nobody named it: each node calls it after itself.
        (Identity("r@b", "r@vm"), False),
    ],
)
def test_it_tells_clusters_apart_by_their_names(other: Identity, one_cluster: bool) -> None:
    assert may_be_one_cluster(Identity("r@a", "depot"), other) is one_cluster


def test_it_believes_the_permanent_identifier_before_names() -> None:
    unnamed = Identity("r1@localhost", "r1@vm")
    assert may_be_one_cluster(unnamed, Identity("r2@localhost", "r2@vm"))
    assert may_be_one_cluster(Identity("a", "depot", "id-1"), Identity("b", "yard", "id-1"))
    assert not may_be_one_cluster(Identity("a", "depot", "id-1"), Identity("a", "depot", "id-2"))
