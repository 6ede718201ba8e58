"""Tests for the management URLs of other cluster nodes.

Only a node's own host is used, because the password is sent there.
"""

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.identity import Identity, can_be_same_cluster
from brokers.rabbitmq.management.structs import Listener, Overview, WebContext
from brokers.rabbitmq.node_addresses import get_management_urls
from tests.support.cases import all_cases


def listener(node: str, port: int = 15672, ip: str = "::", protocol: str = "http") -> Listener:
    return Listener(node=node, protocol=protocol, ip_address=ip, port=port)


def addresses(entered: str, *listeners: Listener, prefix: str = "/") -> dict[str, tuple[str, ...]]:
    contexts = [WebContext(node="r@a", description="RabbitMQ Management", path=prefix)]
    return get_management_urls(Overview(listeners=list(listeners), contexts=contexts), Endpoint(entered))


def test_urls_are_built_from_the_hostname_and_ip() -> None:
    found = addresses("http://a:15672", listener("r@a"), listener("r@b", ip="10.0.0.2"), prefix="/rabbit")
    assert found == {
        "r@a": ("http://a:15672/rabbit",),
        "r@b": ("http://b:15672/rabbit", "http://10.0.0.2:15672/rabbit"),
    }


def test_node_urls_keep_the_configured_scheme() -> None:
    found = addresses("https://a", listener("r@b"), listener("r@b", 15671, protocol="https"))
    assert found == {"r@b": ("https://b:15671",)}


def test_loopback_is_used_only_if_configured_host_is_local() -> None:
    two = listener("two@localhost", 15673, "127.0.0.1")
    assert addresses("http://rabbit.example", two) == {"two@localhost": ()}
    assert addresses("http://127.0.0.1:15672", two) == {
        "two@localhost": ("http://localhost:15673", "http://127.0.0.1:15673")
    }


@all_cases("node", ["r@", "r@b/x", "r@b:1@evil", "r@b?x", "r@b\n"])
def test_invalid_hostname_in_node_name_is_ignored(node: str) -> None:
    assert addresses("http://a", listener(node)) == {node: ()}


@all_cases(
    ("other", "one_cluster"),
    [
        (Identity("r@b", "depot"), True),
        (Identity("r@b", "yard"), False),
        (Identity("r@b"), True),
        # An unnamed cluster is named after each node.
        (Identity("r@b", "r@vm"), False),
    ],
)
def test_clusters_are_distinguished_by_name(other: Identity, one_cluster: bool) -> None:
    assert can_be_same_cluster(Identity("r@a", "depot"), other) is one_cluster


def test_permanent_cluster_id_takes_precedence_over_names() -> None:
    unnamed = Identity("r1@localhost", "r1@vm")
    assert can_be_same_cluster(unnamed, Identity("r2@localhost", "r2@vm"))
    assert can_be_same_cluster(Identity("a", "depot", "id-1"), Identity("b", "yard", "id-1"))
    assert not can_be_same_cluster(Identity("a", "depot", "id-1"), Identity("a", "depot", "id-2"))
