"""The actions in the command palette, such as "purge orders" or "declare queue"."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from django.urls import reverse

from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.details import QueueDetail, decode_queue_detail
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import ANY_QUEUE, Permission, Rights, Role
from dashboard.accounts.rule_access import may_create_rules
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.name_match import MatchQuality
from dashboard.shell.queries.catalog import EXCHANGES, QUEUES, Category, SearchItem, build_broker_page_url
from dashboard.shell.queries.entry import PaletteEntry
from dashboard.shell.queries.objects import SearchHit

# "pur" is enough for "purge".
_SHORTEST_VERB = 3
# These operations have a better form elsewhere, or belong to one object's page.
_NOT_GENERAL = frozenset({"queue", "exchange", "connection", "policy", "user", "permission", "topic_permission"})

_Allowed = Callable[[Rights, SearchItem], bool]


@dataclass(frozen=True, slots=True)
class ObjectAction:
    """A command palette action on one queue or exchange, such as "purge orders".

    - `label`: the text to show, with `{}` as a placeholder for the object's name.
    - `suggested`: whether to offer the action when the user types an object's name without a verb.
    """

    verb: str
    label: str
    icon: str
    category: Category
    allowed: _Allowed
    page: tuple[str, ...]
    parameter: str = "name"
    dialog: bool = True
    suggested: bool = False
    note: str = ""

    def build_palette_entry(self, hit: SearchHit, nearness: MatchQuality) -> PaletteEntry:
        item = hit.item
        query = {"vhost": item.vhost, self.parameter: item.name}
        return PaletteEntry(
            self.label.format(hit.label),
            build_broker_page_url(self.page[0], item.broker_id, *self.page[1:], **query),
            self.icon,
            kind=self.category.label if self.category is EXCHANGES else "",
            note=self.note,
            broker=item.broker,
            vhost=item.vhost,
            dialog=self.dialog,
            nearness=nearness,
        )


def get_queue_definition(item: SearchItem) -> QueueDetail:
    return decode_queue_detail(item.polled.detail) if item.polled else QueueDetail()


def _build_has_permission_predicate(
    permission: Permission, applies: Callable[[SearchItem], bool] = lambda _: True
) -> _Allowed:
    return lambda rights, item: (
        rights.has_permission(permission, item.broker_id, item.vhost, item.name) and applies(item)
    )


def _build_can_run_operation_predicate(
    operation: str, applies: Callable[[SearchItem], bool] = lambda _: True
) -> _Allowed:
    return lambda rights, item: (
        can_run_operation(rights, OPERATIONS[operation], item.broker_id, item.vhost, item.name) and applies(item)
    )


_CONFIRMS = "Asks for confirmation"
OBJECT_ACTIONS = (
    ObjectAction(
        "peek",
        "Peek at messages in {}",
        "eye",
        QUEUES,
        _build_has_permission_predicate(Permission.PEEK),
        ("messages",),
        dialog=False,
        suggested=True,
    ),
    ObjectAction(
        "replay",
        "Replay from {}…",
        "replay",
        QUEUES,
        _build_has_permission_predicate(
            Permission.REPLAY, lambda item: get_queue_definition(item).is_dead_letter_queue
        ),
        ("replay_selection",),
        suggested=True,
    ),
    ObjectAction(
        "publish",
        "Publish to {}…",
        "right",
        QUEUES,
        _build_has_permission_predicate(Permission.REPLAY),
        ("publish",),
        "queue",
    ),
    ObjectAction(
        "publish",
        "Publish to {}…",
        "right",
        EXCHANGES,
        lambda rights, item: rights.has_permission(Permission.REPLAY, item.broker_id, item.vhost, ANY_QUEUE),
        ("publish",),
        "exchange",
    ),
    ObjectAction(
        "bind",
        "Bind {}…",
        "conn",
        QUEUES,
        _build_can_run_operation_predicate("binding.add"),
        ("operation", "binding.add"),
        "destination",
    ),
    ObjectAction(
        "purge",
        "Purge {}…",
        "purge",
        QUEUES,
        _build_can_run_operation_predicate("queue.purge", lambda item: get_queue_definition(item).type != "stream"),
        ("operation", "queue.purge"),
        suggested=True,
        note=_CONFIRMS,
    ),
    ObjectAction(
        "delete",
        "Delete {}…",
        "trash",
        QUEUES,
        _build_can_run_operation_predicate("queue.delete"),
        ("operation", "queue.delete"),
        note=_CONFIRMS,
    ),
    ObjectAction(
        "delete",
        "Delete {}…",
        "trash",
        EXCHANGES,
        _build_can_run_operation_predicate("exchange.delete", lambda item: not item.name.startswith("amq.")),
        ("operation", "exchange.delete"),
        note=_CONFIRMS,
    ),
)


def split_search_into_actions_and_name(search: str) -> tuple[list[ObjectAction], str]:
    """Split a search such as "purge orders" or "orders purge" into the actions for its verb, and the object name."""
    words = search.split()
    for index in (0, -1) if words else ():
        word = words[index].casefold()
        if len(word) >= _SHORTEST_VERB and (named := [one for one in OBJECT_ACTIONS if one.verb.startswith(word)]):
            del words[index]
            return named, " ".join(words)
    return [], search


def iter_general_actions(rights: Rights, brokers: list[VisibleBrokerState], vhost: str) -> Iterator[PaletteEntry]:
    """Yield the actions that don't apply to a specific object, most common first."""
    per_broker = [list(_iter_broker_actions(rights, broker, vhost)) for broker in brokers]
    for actions in per_broker:
        yield from (entry for entry, common in actions if common)
    if may_create_rules(rights):
        yield PaletteEntry("Create alert rule", reverse("pages:alert_rule_new"), "alert", keywords="new add")
    if rights.is_global_admin:
        yield PaletteEntry("Add broker", reverse("pages:broker_add"), "broker", keywords="new create connect")
        yield PaletteEntry("Add member", reverse("pages:user_add"), "user", keywords="new create invite user")
    for actions in per_broker:
        yield from (entry for entry, common in actions if not common)
    if rights.is_global_admin:
        keywords = "tracing traceparent opentelemetry jaeger tempo zipkin datadog honeycomb"
        yield PaletteEntry(
            "Edit trace link…", reverse("pages:decoding_trace_link"), "bolt", dialog=True, keywords=keywords
        )


def _iter_broker_actions(rights: Rights, broker: VisibleBrokerState, vhost: str) -> Iterator[tuple[PaletteEntry, bool]]:
    """Yield an (entry, is_common) pair for each command palette action that applies to a whole broker."""
    vhosts = [row.name for row in broker.vhosts if vhost in {"", row.name}]
    if vhost and not vhosts:
        return

    def is_allowed(operation: Operation) -> bool:
        if not operation.is_supported_by(broker.version):
            return False
        return can_run_operation(rights, operation, broker.id) or any(
            can_run_operation(rights, operation, broker.id, name) for name in vhosts
        )

    def build_action_entry(label: str, icon: str, *page: str, dialog: bool = True, keywords: str = "") -> PaletteEntry:
        url = build_broker_page_url(page[0], broker.id, *page[1:], vhost=vhost)
        return PaletteEntry(label + "…" * dialog, url, icon, broker=broker, dialog=dialog, keywords=keywords)

    adds = "new add create"
    if is_allowed(OPERATIONS["queue.declare"]):
        yield build_action_entry("Declare queue", "queue", "new_queue", keywords=adds), True
        yield build_action_entry("Declare exchange", "exchange", "operation", "exchange.declare", keywords=adds), True
        yield build_action_entry("Add policy", "filter", "policy_edit", keywords=adds), True
        yield (
            build_action_entry("Import definitions", "copy", "definitions", dialog=False, keywords="compare restore"),
            False,
        )
    if rights.has_role(Role.ADMINISTRATOR, broker.id, vhost or None):
        yield (
            build_action_entry("Export definitions", "down", "definitions_export", dialog=False, keywords="download"),
            False,
        )
    for operation in OPERATIONS.values():
        if not operation.is_delete and operation.kind not in _NOT_GENERAL and is_allowed(operation):
            keywords = adds if operation.undo and operation.method == "PUT" else ""
            yield build_action_entry(operation.title, "bolt", "operation", operation.name, keywords=keywords), False
