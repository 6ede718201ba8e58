"""Tests for the choice of bindings and policies, without a broker."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.errors import TapError
from brokers.messages.tap.bindings import MAX_COPIES, BindingCopy, SkipReason, select_bindings
from brokers.messages.tap.queue import check_policies
from brokers.rabbitmq.management.structs import Binding, Exchange, Policy
from brokers.rabbitmq.policies.vhost import VhostPolicies
from brokers.rabbitmq.routing.simulation import Router


class Vhost:
    """Exchanges by name and type, and (source, key, destination, arguments) tuples."""

    def __init__(self, types, *bindings, auto_delete=False):
        self.exchanges = {name: Exchange(name=name, type=kind, auto_delete=auto_delete) for name, kind in types.items()}
        self.bindings = [
            Binding(
                source=source,
                routing_key=key,
                destination=destination,
                destination_type="exchange" if destination in types else "queue",
                arguments=dict(*arguments),
            )
            for source, key, destination, *arguments in bindings
        ]

    def find_exchange(self, name):
        return self.exchanges.get(name)

    def list_bindings_from(self, name):
        return [binding for binding in self.bindings if binding.source == name]

    def select(self):
        return select_bindings(self.list_bindings_from("x"), self)


@pytest.mark.parametrize(
    ("topology", "reason"),
    [
        (Vhost({"x": "x-consistent-hash"}, ("x", "1", "q")), SkipReason.EXCHANGE_TYPE),
        (Vhost({"x": "x-unknown-plugin"}, ("x", "1", "q")), SkipReason.EXCHANGE_TYPE),
        (Vhost({"x": "topic"}, ("x", "a", "q"), auto_delete=True), SkipReason.AUTO_DELETE),
        (Vhost({"x": "topic"}, ("x", "a", "q"), auto_delete=None), SkipReason.NO_UNBIND),
        (Vhost({"x": "headers"}, ("x", "", "q", {"price": 1.5})), SkipReason.INEXACT),
        (Vhost({"x": "headers"}, ("x", "", "q", {"void": "undefined"})), SkipReason.INEXACT),
        (Vhost({"x": "topic", "y": "topic"}, ("x", "#", "y"), ("y", "a.*", "q")), SkipReason.NO_QUEUE),
        (Vhost({"x": "fanout", "y": "fanout"}, ("x", "", "y"), ("y", "", "warren.tap.1")), SkipReason.NO_QUEUE),
        (Vhost({"x": "fanout", "y": "fanout"}, ("x", "", "y"), ("y", "", "x")), SkipReason.NO_QUEUE),
    ],
)
def test_unsafe_binding_is_skipped_with_its_reason(topology, reason):
    selection = topology.select()
    assert not selection.copies
    assert [one.reason for one in selection.skipped] == [reason]


@pytest.mark.parametrize(
    ("kind", "key"), [("fanout", ""), ("topic", "#"), ("topic", "a.*"), ("x-consistent-hash", "1")]
)
def test_binding_to_an_exchange_that_routes_everything_is_copied(kind, key):
    selection = Vhost({"x": "topic", "y": kind}, ("x", "a.*", "y"), ("y", key, "q")).select()
    assert selection.copies == (BindingCopy("x", "a.*"),)


def test_number_of_copies_is_limited():
    bindings = [("x", str(number), f"q{number}") for number in range(MAX_COPIES + 5)]
    assert len(Vhost({"x": "fanout"}, *bindings).select().copies) == 1
    selection = Vhost({"x": "direct"}, *bindings).select()
    assert (len(selection.copies), len(selection.skipped)) == (MAX_COPIES, 5)


KEYS = ["", "a", "b", "a.b", "a.*", "*", "#", "#.b"]


@given(
    st.fixed_dictionaries(dict.fromkeys("xyz", st.sampled_from(["direct", "topic", "fanout"]))),
    st.lists(st.tuples(st.sampled_from("xyz"), st.sampled_from(KEYS), st.sampled_from("xyzq")), min_size=3, max_size=9),
)
def test_tap_never_receives_an_unroutable_message(types, bindings):
    copies = [(copy.exchange, copy.key, "tap") for copy in Vhost(types, *bindings).select().copies]
    tapped = Vhost(types, *bindings, *copies)
    router = Router(["q", "tap"], tapped.exchanges.values(), tapped.bindings)
    for exchange, key in itertools.product("xyz", [*KEYS, "c", "a.c"]):
        assert router.find_destination_queues(exchange, key) != {"tap"}


def check(*definitions, priorities=(0, 0)):
    policies = (
        Policy(vhost="/", name=f"p{at}", pattern=".*", definition=definition, priority=priorities[at])
        for at, definition in enumerate(definitions)
    )
    return check_policies(VhostPolicies(tuple(policies), ()), "/", "warren.tap.1")


def test_unknown_key_is_refused_in_any_policy_that_rabbitmq_may_pick():
    harmless = {"overflow": "reject-publish", "max-length": 500_000, "federation-upstream-set": "all"}
    assert check(harmless, {"x-message-deduplication": True}, priorities=(1, 0)) == ""
    with pytest.raises(TapError, match="p1 sets x-message-deduplication"):
        check(harmless, {"x-message-deduplication": True})


def test_low_limit_is_reported():
    assert "sets max-length to 10 " in check({"max-length": 10})
