"""Suggestions cover all observed usage, keep what can't be observed, and grant nothing new."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.clock import DAY_MS
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.findings import PERMISSIONS
from brokers.rabbitmq.permissions.model import PermissionRow
from brokers.suggestions.evidence import ObservedActivity, ObservedOperation
from brokers.suggestions.observed import find_generated_name_pattern
from brokers.suggestions.patterns import build_permission_pattern, matches_all_names_with_prefix
from brokers.suggestions.suggest import suggest_permissions
from brokers.suggestions.vhost_objects import VhostObjects
from brokers.usage import evidence as stored
from brokers.usage.names import build_regex_for_generated_name
from brokers.usage.operations import PERMISSION_OF

ENGINE = Engine()
EVERYTHING = PermissionRow("app", "shop", ".*", ".*", ".*")
SHOP = VhostObjects(
    queues=frozenset({"orders", "orders.dlq", "mail", "polled"}),
    exchanges=frozenset({"amq.default", "events", "dlx", "audit", "idle"}),
    sources={("queue", "orders"): frozenset({"events"}), ("queue", "mail"): frozenset({"audit"})},
    fallbacks={("queue", "orders"): "dlx"},
    fetched=frozenset({"polled"}),
    published=frozenset({"audit"}),
    counted_since_ms=0,
)
UUID = "0b9f1c52-7a51-4c0e-9d0b-5e3f8a6c2d14"
OPERATIONS = [
    *((operation, "queue") for operation in ("declare", "consume", "get", "bind_to", "forward_from")),
    *((operation, "exchange") for operation in ("declare", "publish", "bind_from", "forward_to")),
]


def use(operation, kind, name, objects=SHOP):
    seen = stored.RecordedOperation(
        operation, PERMISSION_OF[operation], kind, name, build_regex_for_generated_name(name), 1, 1
    )
    return ObservedOperation(operation, seen.permission, kind, name, 1, find_generated_name_pattern(seen, objects))


def evidence(*uses, **values):
    return ObservedActivity(
        uses, **{"last_seen_ms": 1, "listened_ms": 1, "saw_startup": True, "saw_channels": True, **values}
    )


def allows(pattern, name):
    return match_expression(pattern, name, ENGINE).matches


SEGMENTS = ["a", "b", "ab", "7", "é", "a+", "(", "$", "|", "\\", " ", UUID, "amq.gen-JzTY20BRgKO-HjmUJj0wLg"]
names = st.builds(str.join, st.sampled_from(".-"), st.lists(st.sampled_from(SEGMENTS), min_size=1, max_size=3))
PIECES = [
    "a",
    "b",
    r"\.",
    ".",
    ".*",
    "^",
    "$",
    "|",
    "(",
    ")",
    "(a|b)",
    "[ab$]",
    "(?!b)",
    r"\b",
    "?",
    "-",
    r"\w+",
    ".{2}",
]
expressions = st.one_of(
    st.sampled_from(
        [".*", "", "^$", "^a", r"^(a\..*|b)$", r"^a\..*$", r"^a\.[ab]$", r"^(?!a\.b\.)", r"^amq\.gen-.{22}$"]
    ),
    st.lists(st.sampled_from(PIECES), min_size=1, max_size=6).map("".join),
)


@settings(deadline=None)
@given(
    current=st.tuples(expressions, expressions, expressions),
    observed=st.lists(st.tuples(st.sampled_from(OPERATIONS), names), max_size=10),
    siblings=st.sampled_from(["a.", "a.b.", "b-"]),
    existing=st.frozensets(names, max_size=6),
    future=st.lists(names, max_size=6),
    flags=st.tuples(st.booleans(), st.booleans()),
)
def test_suggestions_never_deny_observed_usage_or_grant_new_access(
    current, observed, siblings, existing, future, flags
):
    observed += [(("consume", "queue"), siblings + end) for end in ("a", "b", "7")]
    queues = existing | {name for _, name in observed[::2]}
    objects = VhostObjects(queues, frozenset({"amq.default", "a"}), fetched=existing, counted_since_ms=0)
    row, uses = PermissionRow("app", "shop", *current), [use(*what, name, objects) for what, name in observed]
    suggestion = suggest_permissions(row, evidence(*uses, saw_startup=flags[0], saw_channels=flags[1]), objects, ENGINE)

    assert "configure" not in suggestion.patterns
    probes = {*queues, *future, *(one.name for one in uses), *(siblings + name for name in future), "amq.default"}
    for permission, pattern in (*suggestion.patterns.items(), *suggestion.observed_only.items()):
        before = getattr(row, permission)
        assert pattern.startswith("^")
        assert pattern.endswith("$")
        needed = [one.name for one in uses if one.permission == permission and allows(before, one.name)]
        assert [name for name in needed if not allows(pattern, name)] == []
        assert [name for name in probes if allows(pattern, name) and not allows(before, name)] == []


@settings(deadline=None)
@given(expressions, st.sampled_from(["", "a", "a.", "a.b.", "b-"]), names)
def test_prefix_allows_every_name_that_starts_with_it(expression, prefix, rest):
    assert not matches_all_names_with_prefix(expression, prefix, ENGINE) or allows(expression, prefix + rest)


def test_suggested_permissions_allow_binding_and_dead_lettering():
    suggestion = suggest_permissions(EVERYTHING, evidence(use("consume", "queue", "orders")), SHOP, ENGINE)
    assert suggestion.patterns == {"write": "^(dlx|orders)$", "read": "^(events|orders)$"}
    assert suggestion.observed_only == {"configure": "^(dlx|events|orders)$"}
    assert (suggestion.lost_queues, suggestion.limits) == (3, ("short_period", "configure"))


def test_suggestion_is_more_permissive_if_channels_were_not_monitored():
    seen = evidence(use("consume", "queue", "orders"), saw_channels=False)
    assert suggest_permissions(EVERYTHING, seen, SHOP, ENGINE).patterns == {
        "write": r"^(amq\.default|audit|dlx|orders)$",
        "read": "^(events|orders|polled)$",
    }
    for since_ms in (None, 2):
        assert suggest_permissions(EVERYTHING, seen, replace(SHOP, counted_since_ms=since_ms), ENGINE).action == "keep"


def test_write_permission_is_kept_if_client_startup_was_not_observed():
    seen = evidence(use("consume", "queue", "orders"), saw_startup=False)
    assert suggest_permissions(EVERYTHING, seen, SHOP, ENGINE).patterns == {"read": "^(audit|events|orders|polled)$"}


def test_permissions_are_kept_if_observations_are_incomplete():
    consumed = use("consume", "queue", "orders")
    for limit, seen, tags in (
        ("polling", evidence(consumed, listened_ms=0), ()),
        ("protocol", evidence(consumed, other_protocols=("MQTT",)), ()),
        ("truncated", evidence(consumed, is_truncated=True), ()),
        ("management", evidence(consumed), ("management",)),
    ):
        suggestion = suggest_permissions(EVERYTHING, seen, SHOP, ENGINE, tags=tags)
        assert (suggestion.action, suggestion.limits) == ("keep", (limit,))
        assert set(suggestion.observed_only) == set(PERMISSIONS)


def test_removing_access_is_suggested_after_a_month_without_use():
    def action(days, **options):
        return suggest_permissions(
            EVERYTHING, ObservedActivity(listened_ms=days * DAY_MS), SHOP, ENGINE, **options
        ).action

    assert [action(0), action(31), action(35)] == ["keep", "keep", "remove"]
    assert action(90, tags=("monitoring",)) == action(90, is_own_user=True) == action(90, is_new=True) == "keep"


def test_suggested_pattern_matches_future_auto_generated_queue_names():
    for seen, later in (
        ("amq.gen-JzTY20BRgKO-HjmUJj0wLg", "amq.gen-_x3fQm1ZbT9aVd0kLr-u2w"),
        (f"{UUID}.reply.celery.pidbox", f"{UUID[::-1]}.reply.celery.pidbox"),
        ("celery@worker-x7k2p.celery.pidbox", "celery@worker-9fj4d.celery.pidbox"),
        ("reply.4711", "reply.52"),
    ):
        pattern = suggest_permissions(EVERYTHING, evidence(use("consume", "queue", seen)), SHOP, ENGINE).patterns[
            "read"
        ]
        assert allows(pattern, later), pattern
        assert not allows(pattern, "orders")


def test_prefix_is_suggested_only_if_it_matches_nothing_else():
    own = [f"shop.orders.{region}" for region in ("eu", "us", "jp")]
    assert build_permission_pattern(own, (), sorted(own), ".*", ENGINE) == r"^shop\.orders\..*$"
    assert build_permission_pattern(own, (), sorted([*own, "shop.orders.secret"]), ".*", ENGINE).count("|") == 2
    assert build_permission_pattern([f"q{number}" for number in range(500)], (), [], ".*", ENGINE) is None


def test_permissions_are_not_narrowed_after_a_recent_counter_reset():
    published = use("publish", "exchange", "events")
    seen = evidence(published, saw_channels=False, first_seen_ms=10 * DAY_MS, last_seen_ms=90 * DAY_MS)
    actions = [
        suggest_permissions(EVERYTHING, seen, replace(SHOP, counted_since_ms=day * DAY_MS), ENGINE).action
        for day in (9, 55, 89)
    ]
    assert actions == ["narrow", "narrow", "keep"]


def test_publisher_keeps_permission_to_bind():
    seen = evidence(use("publish", "exchange", "events"), has_gaps=True)
    suggestion = suggest_permissions(EVERYTHING, seen, replace(SHOP, reports_rebinding=False), ENGINE)
    assert suggestion.patterns == {"write": "^(events|mail|orders)$", "read": "^(audit|events)$"}
    assert {"rebinding", "gaps"} <= set(suggestion.limits)


def test_suggestion_allows_the_temporary_queue_of_the_next_instance():
    for name, following in (
        ("events.web-7d9f8b6c4-xkqzp", "events.web-5c6b7d8f9d-m2tlw"),
        ("prod-eu1-billing-reply", "prod-eu2-billing-reply"),
        ("events.agent-xkqzp", "events.agent-7bn4c"),
        ("reply.V1StGXR8_Z5jdHi6B-myT", "reply.Uakgb_J5m9g-0JDMbcJqL"),
    ):
        pattern = suggest_permissions(EVERYTHING, evidence(use("consume", "queue", name)), SHOP, ENGINE).patterns[
            "read"
        ]
        assert allows(pattern, name)
        assert allows(pattern, following)
        assert not allows(pattern, "prod-eu1-payroll-reply")
        assert not allows(pattern, "events.billing-7d9f8b6c4-xkqzp")


def test_suggestion_warns_if_a_stopped_consumer_could_lose_access():
    seen = evidence(use("consume", "queue", "orders"))
    for queue, warns in (("mail", True), ("orders", False)):
        objects = VhostObjects(queues=SHOP.queues, exchanges=SHOP.exchanges, unconsumed=frozenset({queue}))
        assert ("unconsumed" in suggest_permissions(EVERYTHING, seen, objects, ENGINE).limits) == warns
