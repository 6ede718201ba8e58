"""Tests for deriving a broker's capabilities and Prometheus URLs from its overview."""

import hypothesis
import hypothesis.strategies as st

from brokers.rabbitmq.capabilities import choose_prometheus_urls, detect_capabilities
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import ErrorKind, UnreachableError
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.management.structs import Application, Listener, Node, Overview
from brokers.rabbitmq.versions import parse_major_minor_version
from tests.support.cases import all_cases

REFUSED = UnreachableError(ErrorKind.REFUSED, "Nobody listens there.", "Look.")


def listener(node: str, port: int = 15692, ip: str = "::", protocol: str = "http/prometheus") -> Listener:
    return Listener(node=node, protocol=protocol, ip_address=ip, port=port)


def addresses(entered: str, *listeners: Listener) -> dict[str, tuple[str, ...]]:
    return dict(detect_capabilities(Overview(listeners=list(listeners)), Endpoint(entered)).addresses)


@all_cases(
    ("version", "release"),
    [
        ("4.3.6", (4, 3)),
        ("3.10.8", (3, 10)),
        ("4.3.0-rc.1", (4, 3)),
        ("4.1", (4, 1)),
        ("", ()),
        ("four", ()),
        ("4.3.6+tanzu.1", (4, 3)),
        ("tanzu+rabbitmq.v3.13.12.dev", (3, 13)),
    ],
)
def test_parses_version_strings(version: str, release: tuple[int, ...]) -> None:
    assert parse_major_minor_version(version) == release


@all_cases(
    ("version", "nodes", "exposed"),
    [
        ("3.10.8", None, False),
        ("3.13.7", ["3.13.7", "3.13.7"], False),
        ("4.0.5", None, True),
        ("4.1.0", ["4.1.0", "4.1.0"], True),
        # An upgrade under way: this node is new, another is not.
        ("4.0.5", ["4.0.5", "3.13.7"], False),
        # A node that is down reports no version.
        ("4.3.6", ["4.3.6", ""], True),
        ("5.0.0", [], True),
        ("", [], False),
    ],
)
def test_prometheus_is_used_only_if_all_nodes_support_it(version: str, nodes: list[str] | None, exposed: bool) -> None:
    known = None if nodes is None else [Node(applications=[Application(name="rabbit", version=one)]) for one in nodes]
    assert (
        detect_capabilities(Overview(rabbitmq_version=version), Endpoint("http://h"), known).counters_exposed is exposed
    )


@all_cases(
    ("overview", "words"),
    [
        (Overview(rabbitmq_version="3.8.1"), "older than 3.10"),
        (Overview(rabbitmq_version="4.4.0"), "newer than 4.3"),
        (Overview(), "does not report its version"),
        (Overview(lavinmq_version="2.1.0"), "LavinMQ implements only part"),
        (Overview(rabbitmq_version="4.0.1", rates_mode="none"), "rates are disabled"),
        (Overview(rabbitmq_version="4.0.1", disable_stats=True), "statistics are disabled"),
    ],
)
def test_broker_limitations_are_explained(overview: Overview, words: str) -> None:
    told = detect_capabilities(overview, Endpoint("http://h"))
    assert words in " ".join(told.remarks)
    assert (told.counts, told.statistics) == (overview.rates_mode != "none", not overview.disable_stats)


@all_cases(
    ("version", "escapes"),
    [("3.10.8", False), ("3.11.27", False), ("3.11.28", True), ("3.12.10", False), ("3.12.11", True), ("4.0", True)],
)
def test_label_escaping_depends_on_the_rabbitmq_version(version: str, escapes: bool) -> None:
    assert detect_capabilities(Overview(rabbitmq_version=version), Endpoint("http://h")).escapes_labels is escapes


def test_supported_broker_has_no_warnings() -> None:
    told = detect_capabilities(Overview(rabbitmq_version="4.3.6", rates_mode="basic"), Endpoint("http://h"))
    assert told.remarks == ()
    assert (told.product, told.version, told.counts, told.escapes_labels) == ("RabbitMQ", "4.3.6", True, True)


def test_configured_host_is_preferred_for_a_single_node() -> None:
    assert addresses("http://rabbit.example", listener("rabbit@inner")) == {
        "rabbit@inner": ("http://rabbit.example:15692", "http://inner:15692")
    }


def test_node_hostnames_are_preferred_in_a_cluster() -> None:
    found = addresses("https://balancer.example/rabbit", listener("rabbit@a"), listener("rabbit@b", ip="10.0.0.2"))
    assert found == {
        "rabbit@a": ("http://a:15692", "http://balancer.example:15692"),
        "rabbit@b": ("http://b:15692", "http://balancer.example:15692", "http://10.0.0.2:15692"),
    }


def test_loopback_is_used_only_if_configured_host_is_local() -> None:
    node = listener("rabbit@localhost", ip="127.0.0.1")
    assert addresses("http://rabbit.example", node) == {"rabbit@localhost": ("http://rabbit.example:15692",)}
    here = addresses("http://127.0.0.1:15672", node, listener("two@localhost", port=15693))
    assert here["rabbit@localhost"][0] == "http://127.0.0.1:15692"
    assert here["two@localhost"][0] == "http://127.0.0.1:15693"


def test_tls_listener_gets_an_https_url() -> None:
    found = addresses("http://[::1]:15672", listener("r@h", port=15691, protocol="https/prometheus"))
    assert found["r@h"][0] == "https://[::1]:15691"


def test_node_without_a_prometheus_listener_has_no_urls() -> None:
    assert addresses("http://h", listener("r@h", protocol="http"), listener("r@h", port=0)) == {}
    assert detect_capabilities(Overview(), Endpoint("http://h")).addresses == {}


def test_configured_prometheus_urls_replace_discovered_ones() -> None:
    endpoint = Endpoint("http://h", prometheus_urls=("http://p1:1", "http://p2:2/metrics"))
    told = detect_capabilities(Overview(listeners=[listener("r@h")]), endpoint)
    assert told.addresses == {"": ("http://p1:1", "http://p2:2/metrics")}
    answers = {"http://p1:1": Identity("r@one"), "http://p2:2/metrics": REFUSED}
    assert choose_prometheus_urls(told.addresses, answers) == ({"r@one": "http://p1:1"}, {})
    assert choose_prometheus_urls(told.addresses, dict.fromkeys(answers, REFUSED)) == ({}, {"": REFUSED})


def test_unreachable_node_keeps_its_url_if_other_nodes_respond() -> None:
    told = detect_capabilities(Overview(listeners=[listener("r@a"), listener("r@b")]), Endpoint("http://balancer"))
    answers = {"http://a:15692": Identity("r@a"), "http://b:15692": REFUSED, "http://balancer:15692": Identity("r@a")}
    reached, failed = choose_prometheus_urls(told.addresses, answers)
    assert reached == {"r@a": "http://a:15692", "r@b": "http://b:15692"}
    assert failed == {"r@b": REFUSED}
    assert choose_prometheus_urls(told.addresses, dict.fromkeys(answers, REFUSED)) == (
        {},
        {"r@a": REFUSED, "r@b": REFUSED},
    )


def test_load_balancer_url_is_assigned_to_the_node_behind_it() -> None:
    told = detect_capabilities(Overview(listeners=[listener("r@a"), listener("r@b")]), Endpoint("http://balancer"))
    answers = {"http://a:15692": REFUSED, "http://b:15692": Identity("r@b"), "http://balancer:15692": Identity("r@a")}
    assert choose_prometheus_urls(told.addresses, answers) == (
        {"r@a": "http://balancer:15692", "r@b": "http://b:15692"},
        {},
    )


@hypothesis.given(st.text(max_size=30), st.text(max_size=20), st.integers(-5, 70000))
def test_any_node_name_yields_safe_urls(node: str, ip: str, port: int) -> None:
    for one in addresses("http://h", listener(node, port, ip), listener("r@b")).values():
        assert all(address.startswith("http://") and "\n" not in address for address in one)
