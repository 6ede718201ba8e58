"""Suggestions cover all observed usage, keep what can't be observed, and grant nothing new."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.access.suggestions.applications import Applications
from brokers.access.suggestions.evidence import ObservedActivity
from brokers.access.suggestions.observed import build_observed_operation
from brokers.access.suggestions.patterns import group_names_by_prefix, join_alternatives, matches_all_names_with_prefix
from brokers.access.suggestions.suggest import suggest_permissions
from brokers.access.suggestions.vhost_objects import VhostObjects
from brokers.access.usage import evidence as stored
from brokers.access.usage.operations import PERMISSION_OF
from brokers.core.clock import DAY_MS
from brokers.rabbitmq.libraries.generated_names import build_regex_for_generated_name
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.findings import PERMISSIONS
from brokers.rabbitmq.permissions.model import PermissionRow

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
    return build_observed_operation(seen, objects)


def evidence(*uses, **values):
    period = {"first_seen_ms": 1, "last_seen_ms": 8 * DAY_MS, "listened_ms": 8 * DAY_MS}
    return ObservedActivity(uses, **{**period, "saw_startup": True, "saw_traffic": True, **values})


def consumer(*queues, objects=SHOP, **values):
    return evidence(*(use("consume", "queue", queue, objects) for queue in queues), **values)


def publisher(exchange, **values):
    return evidence(use("publish", "exchange", exchange), **values)


def suggest(seen, objects=SHOP, row=EVERYTHING, others=None, **options):
    others = {"mailer": consumer("mail"), "auditor": publisher("audit")} if others is None else others
    return suggest_permissions(row, Applications(objects, {"app": seen, **others}), ENGINE, **options)


def access(suggestion, name, row=EVERYTHING):
    """Return the initials of the permissions that remain on a name."""
    return "".join(one[0] for one in PERMISSIONS if allows(suggestion.patterns.get(one, getattr(row, one)), name))


def with_queues(*queues):
    return VhostObjects(frozenset(queues), frozenset({"amq.default"}))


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
    suggestion = suggest(evidence(*uses, saw_traffic=flags[0], has_short_channels=flags[1]), objects, row)

    for permission, pattern in suggestion.patterns.items():
        explained = [one for part in suggestion.parts if permission in part.permissions for one in part.patterns]
        assert all(one in pattern for one in explained)
        assert len(join_alternatives(explained)) == len(pattern)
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


def test_application_keeps_its_namespace_and_error_paths_and_loses_the_rest():
    suggestion = suggest(consumer("orders"))
    expected = {"orders": "cwr", "orders.retry.5s": "cwr", "orders_error": "cwr", "events": "cwr", "dlx": "cw"}
    expected |= {"amq.default": "w", "idle": "cw", "polled": "c", "mail": "", "audit": "", "ordersheet": ""}
    assert {name: access(suggestion, name) for name in expected} == expected
    unverified = {one for part in suggestion.parts if part.basis == "unverified" for one in part.patterns}
    assert unverified == {"idle", "polled"}
    assert suggestion.is_recommended
    assert not allows(suggestion.observed_only["configure"], "idle")


@pytest.mark.parametrize("is_running", [True, False])
def test_namespace_stops_at_another_applications_queue(is_running):
    objects = with_queues("shop.orders.paid", "shop.billing")
    others = {"billing": consumer("shop.billing")} if is_running else {}
    suggestion = suggest(consumer("shop.orders.paid"), objects, others=others)
    assert access(suggestion, "shop.orders.failed") == "cwr"
    assert "r" not in access(suggestion, "shop.billing")


def test_queue_inside_the_namespace_is_lost_if_another_application_reads_it():
    objects = with_queues("orders", "orders.audit")
    suggestion = suggest(consumer("orders"), objects, others={"audit": consumer("orders.audit")})
    assert [access(suggestion, name) for name in ("orders", "orders.retry", "orders.audit")] == ["cwr", "cwr", ""]


def test_idle_queue_is_lost_if_only_another_users_permissions_name_it():
    scaler = PermissionRow("scaler", "shop", "", "", "^polled$")
    for row, remaining in ((EVERYTHING, ""), (PermissionRow("app", "shop", *["^(orders|polled)$"] * 3), "c")):
        applications = Applications(SHOP, {"app": consumer("orders")}, [row, scaler])
        assert access(suggest_permissions(row, applications, ENGINE), "polled", row) == remaining


def test_error_queues_outside_the_namespace_are_kept():
    objects = replace(
        SHOP, queues=SHOP.queues | {"dlq.mail", "failures"}, sources={("queue", "failures"): frozenset({"idle"})}
    )
    suggestion = suggest(consumer("orders"), objects)
    assert [access(suggestion, name) for name in ("dlq.orders", "dlq.mail", "idle", "failures")] == [
        "cwr",
        "",
        "cwr",
        "cw",
    ]
    assert access(suggest(consumer("orders"), replace(objects, policy_exchanges=frozenset({"idle"}))), "failures") == ""


def test_temporary_queue_with_an_unrecognized_name_is_flagged():
    objects = replace(with_queues("rpc.alpha"), temporary=frozenset({"rpc.alpha"}))
    assert "temporary" in suggest(consumer("rpc.alpha", objects=objects), objects).limits


def test_publisher_keeps_its_username_and_what_it_was_refused():
    row = PermissionRow("checkout", "shop", ".*", ".*", ".*")
    suggestion = suggest(
        publisher("audit"), row=row, others={"checkout": publisher("events", refused=(("basic.publish", "audit"),))}
    )
    assert [access(suggestion, name) for name in ("checkout.failed", "audit")] == ["cwr", "cw"]


def test_old_broker_separates_consumers_that_each_created_their_queue():
    sources = {("queue", name): frozenset({"events"}) for name in ("orders", "mail")}
    app, mailer = (evidence(use("declare", *queue), use("consume", *queue)) for queue in sources)
    objects = replace(SHOP, sources=sources, reports_rebinding=False)
    assert access(suggest(app, objects, others={"mailer": mailer}), "mail") == ""
    assert access(suggest(consumer("orders"), objects, others={"mailer": mailer}), "mail") == "cw"


def test_common_prefix_is_not_a_namespace():
    assert access(suggest(consumer("prod.q.orders"), with_queues("prod.q.orders")), "prod.q.payments") == ""


@pytest.mark.parametrize(
    ("product", "queues", "exchange", "needed"),
    [
        ("py-amqp", ["tasks", "celery@a.celery.pidbox"], "tasks", {UUID: "cwr", "w2@b.celery.pidbox": "cwr"}),
        ("py-amqp", [f"rpc.reply-cart-{UUID}"], "nameko-rpc", {"cart.events": "cw", "stock.events": ""}),
        ("py-amqp", ["compute"], "openstack", {"notifications.error": "cw", "openstack": "cwr"}),
        ("rabbitmq-c", ["async"], "messages", {"delays": "cwr", "delay_messages_async_1000_retry": "cwr"}),
        ("RabbitMQ", ["Shop.Order, Shop_a"], "Shop.Order, Shop", {"EasyNetQ_Default_Error_Queue": "cw"}),
        ("RabbitMQ", ["submit"], "Shop:Order", {"MassTransit:Fault--Shop:Order--": "cwr", "submit_error": "cwr"}),
        ("RabbitMQ", ["submit"], "Shop:Order", {"MassTransit.Courier.Contracts:RoutingSlipFaulted": "cwr"}),
        ("NServiceBus", ["sales"], "sales", {"error": "cwr"}),
        ("RabbitMQ", ["sales"], "nsb.v2.delay-delivery", {"nsb.v2.delay-level-03": "cwr", "error": "cwr"}),
        ("RabbitMQ", ["sales"], "RebusDirect", {"error": "cw"}),
        ("Pika", ["tasks"], "tasks", {UUID: "", "delays": "", "error": ""}),
    ],
)
def test_library_needs_are_kept_without_being_observed(product, queues, exchange, needed):
    sources = {("queue", queues[0]): frozenset({queues[0]}), ("exchange", queues[0]): frozenset({exchange})}
    objects = replace(with_queues(*queues), sources=sources)
    seen = consumer(*queues, products=frozenset({product}))
    suggestion = suggest(seen, objects)
    assert {name: access(suggestion, name) for name in needed} == needed
    again = suggest(seen, objects, PermissionRow("app", "shop", **suggestion.patterns))
    assert (again.action, again.limits) == ("keep", ())


@pytest.mark.parametrize(
    ("name", "following", "is_lasting"),
    [
        ("amq.gen-JzTY20BRgKO-HjmUJj0wLg", "amq.gen-_x3fQm1ZbT9aVd0kLr-u2w", False),
        ("reply.4711", "reply.52", False),
        ("prod-eu1-billing-reply", "prod-eu2-billing-reply", False),
        ("reply.V1StGXR8_Z5jdHi6B-myT", "reply.Uakgb_J5m9g-0JDMbcJqL", False),
        (f"app-7d9f8b6c4-xkqzp.{UUID}", f"app-5c6b7d8f9d-m2tlw.{UUID}", False),
        ("events.app-7d9f8b6c4-xkqzp", "events.app-5c6b7d8f9d-m2tlw", True),
        ("events.agent-xkqzp", "events.agent-7bn4c", True),
        ("3f2a9c81d0be.jobs", "aa01b7c3e9f4.jobs", True),
        ("events.node1", "events.node12", True),
    ],
)
def test_next_instance_keeps_its_queue(name, following, is_lasting):
    objects = with_queues(name) if is_lasting else SHOP
    suggestion = suggest(consumer(name, objects=objects), objects)
    assert access(suggestion, following) == "cwr"
    for other in ("orders", "prod-eu1-payroll-reply", "events.billing-7d9f8b6c4-xkqzp"):
        assert access(suggestion, other) == ""


def test_number_is_not_a_hostname_if_another_application_has_the_next_one():
    objects = with_queues("tenant1", "tenant2")
    suggestion = suggest(consumer("tenant1", objects=objects), objects, others={"other": consumer("tenant2")})
    assert [access(suggestion, name) for name in ("tenant1.retry", "tenant2")] == ["cwr", ""]
    assert "hostname" in suggestion.limits


def test_passive_declares_keep_one_permission():
    assert suggest(evidence(), row=PermissionRow("app", "shop", "", "", "^orders$")).limits == ("no_traffic",)
    assert access(suggest(publisher("audit")), "mail") == "w"
    assert access(suggest(publisher("audit"), replace(SHOP, passive_permissions=("configure",))), "mail") == "c"
    for exchange in ("audit", "amq.default"):
        row = PermissionRow("app", "shop", "", r"^(audit|amq\.default)$", "^mail$")
        assert access(suggest(publisher(exchange), row=row), "mail", row) == "r"


def test_default_exchange_publisher_keeps_configure():
    suggestion = suggest(publisher("amq.default"))
    assert access(suggestion, "mail") == "c"
    assert "direct_publisher" in suggestion.limits


def test_old_broker_keeps_only_the_bindings_of_the_exchanges_in_use():
    suggestion = suggest(publisher("events"), replace(SHOP, reports_rebinding=False))
    assert [access(suggestion, name) for name in ("events", "orders", "mail", "audit")] == ["cwr", "cw", "", ""]


def test_short_channels_keep_only_traffic_that_nobody_accounts_for():
    seen = consumer("orders", has_short_channels=True)
    assert access(suggest(seen), "polled") == "cr"
    assert access(suggest(seen, others={"job": evidence(use("get", "queue", "polled"))}), "polled") == ""
    assert access(suggest(seen), "audit") == ""


def test_only_read_is_narrowed_without_channel_metrics():
    seen = consumer("orders", saw_traffic=False, first_seen_ms=10 * DAY_MS, last_seen_ms=90 * DAY_MS)
    assert [access(suggest(seen), name) for name in ("events", "polled", "mail")] == ["cwr", "cwr", "cw"]
    actions = [suggest(seen, replace(SHOP, counted_since_ms=day * DAY_MS)).action for day in (9, 55, 89)]
    assert actions == ["narrow", "narrow", "keep"]


@pytest.mark.parametrize(
    "values", [{"listened_ms": 720_000}, {"first_seen_ms": 7 * DAY_MS}, {"saw_startup": False, "saw_traffic": False}]
)
def test_little_evidence_is_not_recommended(values):
    suggestion = suggest(consumer("orders", **values))
    assert (suggestion.action, suggestion.is_recommended) == ("narrow", False)


def test_permissions_are_kept_if_observations_are_incomplete():
    for limit, seen, tags in (
        ("polling", consumer("orders", listened_ms=0), ()),
        ("protocol", consumer("orders", other_protocols=("MQTT",)), ()),
        ("truncated", consumer("orders", is_truncated=True), ()),
        ("management", consumer("orders"), ("management",)),
    ):
        suggestion = suggest(seen, tags=tags)
        assert (suggestion.action, suggestion.limits) == ("keep", (limit,))
        assert set(suggestion.observed_only) == set(PERMISSIONS)


def test_removing_access_is_suggested_after_a_month_without_use():
    def action(days, **options):
        return suggest(ObservedActivity(listened_ms=days * DAY_MS), **options).action

    assert [action(0), action(31), action(35)] == ["keep", "keep", "remove"]
    assert action(90, tags=("monitoring",)) == action(90, is_new=True) == "keep"


def test_narrowing_a_hand_written_pattern_keeps_its_part_of_the_namespace():
    row = PermissionRow("app", "shop", *[r"^(orders\.|mail$)"] * 3)
    suggestion = suggest(consumer("orders.paid"), with_queues("orders.paid", "mail"), row)
    assert suggestion.patterns == dict.fromkeys(PERMISSIONS, r"^orders\..*$")


def test_prefix_is_suggested_only_if_it_matches_nothing_else():
    own = [f"shop.orders.{region}" for region in ("eu", "jp", "us")]
    assert group_names_by_prefix(own, own, ".*", ENGINE) == [r"shop\.orders\..*"]
    assert len(group_names_by_prefix(own, sorted([*own, "shop.orders.secret"]), ".*", ENGINE)) == 3


def test_permission_is_unchanged_if_its_pattern_would_be_too_long():
    suggestion = suggest(consumer("orders"), with_queues("orders", *(f"idle{number}" for number in range(500))))
    assert set(suggestion.patterns) == {"write", "read"}
    assert "pattern" in suggestion.limits


def test_suggestion_warns_if_a_stopped_consumer_could_lose_access():
    for queue, warns in (("polled", True), ("mail", False), ("orders", False)):
        objects = replace(SHOP, unconsumed=frozenset({queue}))
        assert ("unconsumed" in suggest(consumer("orders"), objects).limits) == warns
