"""The palette's actions: those on a queue or an exchange ("purge orders"), and general ones ("declare queue")."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from django.urls import reverse

from brokers.health.details import decoded
from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.details import QueueDetail
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Power, Rights, Role
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.find.catalog import EXCHANGES, QUEUES, Category, Item, broker_url
from dashboard.queries.find.entry import Entry
from dashboard.queries.find.name_match import Nearness
from dashboard.queries.find.objects import Hit

# "pur" is enough for "purge".
_SHORTEST_VERB = 3
# These operations have a better form elsewhere, or belong to one object's page.
_NOT_GENERAL = frozenset({"queue", "exchange", "connection", "policy", "user", "permission", "topic_permission"})

_Allowed = Callable[[Rights, Item], bool]


@dataclass(frozen=True, slots=True)
class ObjectAction:
    """An action on one object. `label` has {} for the name. `page` is a URL name with its further arguments.

    `parameter` is the query parameter for the object's name. A `suggested` action is offered without its verb.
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

    def entry(self, hit: Hit, nearness: Nearness) -> Entry:
        """Return the palette's row for this action on an object."""
        item = hit.item
        query = {"vhost": item.vhost, self.parameter: item.name}
        return Entry(
            self.label.format(hit.label),
            broker_url(self.page[0], item.broker_id, *self.page[1:], **query),
            self.icon,
            kind=self.category.label if self.category is EXCHANGES else "",
            note=self.note,
            broker=item.broker,
            vhost=item.vhost,
            dialog=self.dialog,
            nearness=nearness,
        )


def queue_detail(item: Item) -> QueueDetail:
    """Return a queue's definition."""
    return decoded(item.polled.detail, QueueDetail) if item.polled else QueueDetail()


def _can(power: Power, applies: Callable[[Item], bool] = lambda _: True) -> _Allowed:
    return lambda rights, item: rights.can(power, item.broker_id, item.vhost) and applies(item)


def _may(operation: str, applies: Callable[[Item], bool] = lambda _: True) -> _Allowed:
    return lambda rights, item: may(rights, OPERATIONS[operation], item.broker_id, item.vhost) and applies(item)


_CONFIRMS = "Asks for confirmation"
OBJECT_ACTIONS = (
    ObjectAction(
        "peek", "Peek at messages in {}", "eye", QUEUES, _can(Power.LOOK), ("messages",), dialog=False, suggested=True
    ),
    ObjectAction(
        "replay",
        "Replay from {}…",
        "replay",
        QUEUES,
        _can(Power.REPLAY, lambda item: queue_detail(item).holds_letters),
        ("new_replay",),
        "queue",
        dialog=False,
        suggested=True,
    ),
    ObjectAction("publish", "Publish to {}…", "right", QUEUES, _can(Power.REPLAY), ("publish",), "queue"),
    ObjectAction("publish", "Publish to {}…", "right", EXCHANGES, _can(Power.REPLAY), ("publish",), "exchange"),
    ObjectAction("bind", "Bind {}…", "conn", QUEUES, _may("binding.add"), ("operation", "binding.add"), "destination"),
    ObjectAction(
        "purge",
        "Purge {}…",
        "purge",
        QUEUES,
        _may("queue.purge", lambda item: queue_detail(item).type != "stream"),
        ("operation", "queue.purge"),
        suggested=True,
        note=_CONFIRMS,
    ),
    ObjectAction(
        "delete", "Delete {}…", "trash", QUEUES, _may("queue.delete"), ("operation", "queue.delete"), note=_CONFIRMS
    ),
    ObjectAction(
        "delete",
        "Delete {}…",
        "trash",
        EXCHANGES,
        _may("exchange.delete", lambda item: not item.name.startswith("amq.")),
        ("operation", "exchange.delete"),
        note=_CONFIRMS,
    ),
)


def split_verb(search: str) -> tuple[list[ObjectAction], str]:
    """Return the actions that the first or last word names, and the rest of the search."""
    words = search.split()
    for index in (0, -1) if words else ():
        word = words[index].casefold()
        if len(word) >= _SHORTEST_VERB and (named := [one for one in OBJECT_ACTIONS if one.verb.startswith(word)]):
            del words[index]
            return named, " ".join(words)
    return [], search


def general_actions(rights: Rights, brokers: list[BrokerFacts], vhost: str) -> Iterator[Entry]:
    """Yield the actions that need no object, most common first. `brokers` and `vhost` are the current scope."""
    per_broker = [list(_broker_actions(rights, broker, vhost)) for broker in brokers]
    for actions in per_broker:
        yield from (entry for entry, common in actions if common)
    if rights.administers_all:
        yield Entry("Create alert rule", reverse("pages:alert_rule_new"), "alert", keywords="new add")
        yield Entry("Add broker", reverse("pages:broker_add"), "broker", keywords="new create connect")
        yield Entry("Add member", reverse("pages:user_add"), "user", keywords="new create invite user")
    for actions in per_broker:
        yield from (entry for entry, common in actions if not common)


def _broker_actions(rights: Rights, broker: BrokerFacts, vhost: str) -> Iterator[tuple[Entry, bool]]:
    """Yield a broker's actions, each with whether it is a common one."""
    vhosts = [row.name for row in broker.vhosts if vhost in {"", row.name}]
    if vhost and not vhosts:
        return

    def allowed(operation: Operation) -> bool:
        if not operation.is_in(broker.version):
            return False
        return may(rights, operation, broker.id) or any(may(rights, operation, broker.id, name) for name in vhosts)

    def entry(label: str, icon: str, *page: str, dialog: bool = True, keywords: str = "") -> Entry:
        url = broker_url(page[0], broker.id, *page[1:], vhost=vhost)
        return Entry(label + "…" * dialog, url, icon, broker=broker, dialog=dialog, keywords=keywords)

    adds = "new add create"
    if allowed(OPERATIONS["queue.declare"]):
        yield entry("Declare queue", "queue", "new_queue", keywords=adds), True
        yield entry("Declare exchange", "exchange", "operation", "exchange.declare", keywords=adds), True
        yield entry("Add policy", "filter", "policy_edit", keywords=adds), True
        yield entry("Import definitions", "copy", "definitions", dialog=False, keywords="compare restore"), False
    if rights.may(Role.ADMINISTRATOR, broker.id, vhost or None):
        yield entry("Export definitions", "down", "definitions_export", dialog=False, keywords="download"), False
    for operation in OPERATIONS.values():
        if not operation.deletes and operation.kind not in _NOT_GENERAL and allowed(operation):
            keywords = adds if operation.undo and operation.method == "PUT" else ""
            yield entry(operation.title, "bolt", "operation", operation.name, keywords=keywords), False
