"""Tests queue ownership, and owner suggestions for unowned queues."""

from typing import Any

import pika
import pytest

from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectName
from brokers.teams import storage
from brokers.teams.models import Team
from brokers.teams.ownership import OwnedBy, load_owners
from brokers.teams.patterns import PatternMatcher, QueuePattern
from brokers.teams.suggestions import MatchReason, OwnerSuggester, QueueConsumer
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.teams.queries.directory import VisibleTeams
from dashboard.teams.queries.unowned import CONSUMERS, list_unowned_queues
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.waiting import wait_until


def test_most_specific_pattern_wins() -> None:
    patterns = [
        QueuePattern(1, name="*"),
        QueuePattern(2, vhost="shop"),
        QueuePattern(3, name="pay.*"),
        QueuePattern(4, name="pay.*.eu"),
        QueuePattern(5, name="pay.[*]"),
        QueuePattern(6, broker="test", name="pay.card.eu"),
        QueuePattern(7, vhost="sh*"),
    ]
    expected = {
        ("other", "(a|b)\n"): 1,
        ("shop", "mail"): 2,
        ("shelf", "mail"): 7,
        ("shop", "pay.card"): 3,
        ("shop", "payXcard"): 2,
        ("shop", "pay.card.eu"): 4,
        ("shop", "pay.*"): 5,
    }
    for ordered in (patterns, patterns[::-1]):
        matcher = PatternMatcher(ordered, "prod")
        assert {queue: matcher.match(*queue, lambda: True).team_id for queue in expected} == expected
    assert PatternMatcher(patterns[1:2], "prod").match("other", "mail", lambda: True) is None


def test_dead_letter_queue_inherits_the_owner_of_its_sources(prod: Broker) -> None:
    platform = Team.objects.create(name="Platform", queues=[{"vhost": "shop"}])
    payments = Team.objects.create(name="Payments", queues=[{"name": "pay.*"}])
    owners = load_owners()
    inherited = owners.get_queue_ownership(prod, "shop", "failed-payments")
    assert (inherited.team, inherited.owned_by) == (payments, OwnedBy.SOURCE_QUEUES)
    assert owners.get_team(prod, "shop", "failed-all") == platform
    assert owners.get_object_ownership(prod, "exchange", "shop", "pay.events").team == platform
    assert owners.get_object_ownership(prod, "node", "", "pay.node").team is None


def test_ownership_changes_apply_immediately(prod: Broker, django_assert_num_queries: Any) -> None:
    payments = Team.objects.create(name="Payments", queues=[{"broker": "prod"}], runbook="https://wiki/team")
    shipping = Team.objects.create(name="Shipping")
    assert load_owners().get_queue_ownership(prod, "shop", "mail").runbook == "https://wiki/team"
    for changes, team, runbook in (
        ({"runbook": "https://wiki/mail"}, payments, "https://wiki/mail"),
        ({"team": shipping}, shipping, "https://wiki/mail"),
        ({"team": None, "runbook": ""}, payments, "https://wiki/team"),
    ):
        storage.update_queue_profile(prod, "shop", "mail", changes, "ada")
        ownership = load_owners().get_queue_ownership(prod, "shop", "mail")
        assert (ownership.team, ownership.runbook) == (team, runbook)

    prod.name = "prod[1]"
    storage.update_teams_for_renamed_broker("prod", prod.name)
    owners = load_owners()
    owners.get_queue_ownership(prod, "shop", "mail")
    with django_assert_num_queries(0):
        assert {owners.get_team(prod, "shop", f"q{number}") for number in range(100)} == {payments}


def test_owner_is_suggested_only_if_one_team_matches() -> None:
    payments, shipping = Team(pk=1, name="Payments team"), Team(pk=2, name="Shipping")
    connections = {
        "pay": ("capture-7d9f8b6c5-x2x4q", "guest"),
        "ship": ("labels-1", "guest"),
        "track": ("", "logistics"),
        "by-client": ("capture-5c6d7e8f9-abcde", "guest"),
        "by-name": ("", "payments_api"),
        "by-user": ("returns", "logistics"),
        "shared-user": ("", "guest"),
    }
    consumers = {
        ObjectName("/", queue): [QueueConsumer.from_connection(*names)] for queue, names in connections.items()
    }
    owners = {ObjectName("/", "pay"): payments, ObjectName("/", "ship"): shipping, ObjectName("/", "track"): shipping}
    suggester = OwnerSuggester(consumers, owners, [payments, shipping])
    found = {queue.name: suggester.suggest_owner(queue) for queue in consumers.keys() - owners.keys()}
    assert {name: one and (one.team, one.evidence) for name, one in found.items()} == {
        "by-client": (payments, MatchReason.CLIENT),
        "by-name": (payments, MatchReason.NAME),
        "by-user": (shipping, MatchReason.USER),
        "shared-user": None,
    }


@pytest.mark.slow
@pytest.mark.django_db
def test_owner_is_suggested_from_real_consumers(broker: Any, vhost: str, amqp: pika.BlockingConnection) -> None:
    channel = amqp.channel()
    for name in ("pay.capture", "refunds"):
        channel.queue_declare(name, durable=True)
        channel.basic_consume(name, lambda *_: None)
    row = make_broker(management_url=broker.management, username=broker.username, password=broker.password)
    Team.objects.create(name="Payments", queues=[{"name": "pay.*"}])
    rights = load_rights(make_user(None, Role.VIEWER))

    def list_suggestions() -> list[tuple[str, str, str]]:
        append_snapshot(row, {Kind.QUEUE: [snapshot_queue(vhost, "pay.capture"), snapshot_queue(vhost, "refunds")]})
        CONSUMERS.invalidate(row.pk)
        queues = list_unowned_queues(VisibleTeams(rights))
        return [(one.name, one.suggestion.team.name, one.suggestion.example) for one in queues if one.suggestion]

    wait_until(lambda: list_suggestions() == [("refunds", "Payments", "pay.capture")], 60, "the owner is suggested")
