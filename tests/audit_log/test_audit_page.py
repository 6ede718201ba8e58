"""The audit log page: visibility, filters and pagination."""

import re
from datetime import timedelta

import pytest
from django.test import Client
from django.utils import timezone
from pytest_django import DjangoAssertNumQueries

from brokers.jobs.models import Job
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role, User
from dashboard.accounts.rights import NOBODY
from dashboard.audit_log.queries import search as audit_queries
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db

AUDIT = "/settings/audit"


def entry(action: str, user: User | None = None, broker: Broker | None = None, **more: object) -> AuditEntry:
    fields = {
        "who": user.username if user else "somebody",
        "via": "page",
        "outcome": "done",
        "broker_name": broker.name if broker else "",
        **more,
    }
    return AuditEntry.objects.create(action=action, user=user, broker=broker, **fields)


def list_visible_actions(client: Client, user: User, query: str = "") -> list[str]:
    client.force_login(user)
    answer = client.get(f"{AUDIT}{query}")
    assert answer.status_code == 200
    return [row.activity.entry.action for row in answer.context["rows"]]


def test_entries_are_filtered_by_the_users_permissions(client: Client) -> None:
    shop, mill = make_broker("shop"), make_broker("mill")
    noor = make_user("noor", (Role.OPERATOR, shop))
    entry("own", noor)
    entry("shop", None, shop)
    entry("shop-tenant", None, shop, vhost="tenant-a")
    entry("shop-other", None, shop, vhost="payments")
    entry("mill", None, mill, vhost="tenant-a")
    entry("warren")
    everything = ["warren", "mill", "shop-other", "shop-tenant", "shop", "own"]
    assert list_visible_actions(client, make_user("all", Role.ADMINISTRATOR)) == everything
    assert list_visible_actions(client, make_user("one", (Role.ADMINISTRATOR, shop))) == [
        "shop-other",
        "shop-tenant",
        "shop",
    ]
    assert list_visible_actions(client, make_user("vhosts", (Role.ADMINISTRATOR, shop, "tenant-*"))) == ["shop-tenant"]
    assert list_visible_actions(client, noor) == ["own"]
    assert list_visible_actions(client, make_user("viewer", Role.VIEWER)) == []
    assert list_visible_actions(client, make_user("nothing")) == []
    assert not audit_queries.get_visible_entries(NOBODY).exists()


def test_filter_options_come_from_visible_entries_only(client: Client) -> None:
    shop = make_broker("shop")
    entry("broker.add", make_user("mara"), shop)
    client.force_login(make_user("noor", Role.VIEWER))
    # The layout around the page may name the broker, which this user can see.
    _, page = read_html(client.get(AUDIT)).split("<main", 1)
    for hidden in ("mara", "shop", "broker.add"):
        assert hidden not in page


def test_audit_log_can_be_filtered(client: Client) -> None:
    admin, shop = make_user("mara", Role.ADMINISTRATOR), make_broker("shop")
    entry("broker.add", admin, shop)
    entry("broker.remove", None, shop, outcome="failed")
    entry("user.add", admin, outcome="refused")
    assert list_visible_actions(client, admin, "?who=mara") == ["user.add", "broker.add"]
    assert "<b>2</b> matching entries." in read_html(client.get(f"{AUDIT}?who=mara"))
    assert list_visible_actions(client, admin, "?broker=shop") == ["broker.remove", "broker.add"]
    assert list_visible_actions(client, admin, "?action=user.add") == ["user.add"]
    assert list_visible_actions(client, admin, "?outcome=failed") == ["broker.remove"]
    assert list_visible_actions(client, admin, "?outcome=failed&who=mara") == []
    assert list_visible_actions(client, admin, "?outcome=bogus&before=abc&after=&who=%00") == list_visible_actions(
        client, admin
    )


def test_old_unfinished_action_is_shown_as_interrupted(client: Client) -> None:
    admin = make_user("mara", Role.ADMINISTRATOR)
    entry("running", admin, outcome="")
    old = entry("cut-off", admin, outcome="")
    AuditEntry.objects.filter(pk=old.pk).update(at=timezone.now() - timedelta(hours=1))
    client.force_login(admin)
    assert [row.activity.state_label for row in client.get(AUDIT).context["rows"]] == ["Interrupted", "In progress"]
    assert list_visible_actions(client, admin, "?outcome=doubt") == ["cut-off"]


def test_pagination_works_both_ways_and_keeps_filters(client: Client) -> None:
    admin = make_user("mara", Role.ADMINISTRATOR)
    for number in range(120):
        entry(f"act-{number}", admin)
    entry("other")
    first = list_visible_actions(client, admin, "?who=mara")
    assert first == [f"act-{number}" for number in range(119, 69, -1)]
    shown = client.get(f"{AUDIT}?who=mara").context["shown"]
    assert (shown.total, shown.newer) == (120, None)
    second = client.get(f"{AUDIT}?who=mara&before={shown.older}")
    assert f"?who=mara&amp;before={second.context['shown'].older}" in read_html(second)
    third = client.get(f"{AUDIT}?who=mara&before={second.context['shown'].older}").context
    assert [row.activity.entry.action for row in third["rows"]] == [f"act-{number}" for number in range(19, -1, -1)]
    assert third["shown"].older is None
    back = client.get(f"{AUDIT}?who=mara&after={third['shown'].newer}").context
    assert [row.activity.entry.action for row in back["rows"]] == [f"act-{number}" for number in range(69, 19, -1)]
    newest = client.get(f"{AUDIT}?who=mara&after={back['shown'].newer}").context
    assert [row.activity.entry.action for row in newest["rows"]] == first
    assert newest["shown"].newer is None


def test_page_escapes_html_in_names(client: Client) -> None:
    admin = make_user("mara", Role.ADMINISTRATOR)
    name = "<script>alert(1)</script>\u202e\"'%2F"
    entry("x", admin, make_broker(name), vhost=name, subject=name, intent={name: name}, detail=name)
    client.force_login(admin)
    page = read_html(client.get(AUDIT))
    assert "<script>alert" not in page
    assert list_visible_actions(client, admin, "?broker=%3Cscript%3Ealert(1)%3C/script%3E%E2%80%AE%22%27%252F") == ["x"]


@pytest.mark.usefixtures("without_problem_badge")
def test_query_count_does_not_grow_with_entries(
    client: Client, django_assert_num_queries: DjangoAssertNumQueries
) -> None:
    admin, shop = make_user("mara", Role.ADMINISTRATOR), make_broker("shop")
    for number in range(60):
        entry(f"act-{number}", admin, shop)
    client.force_login(admin)
    client.get(AUDIT)
    with django_assert_num_queries(AUDIT_QUERIES):
        client.get(AUDIT)


# Session, user, permissions, count, entries, changes, three filters; for the layout: brokers, favorites and vhosts.
AUDIT_QUERIES = 12


def test_replay_entry_has_a_link_to_the_replay(client: Client) -> None:
    shop = make_broker("shop")
    for kind in ("replay", "another"):
        started = entry(f"letters.{kind}", broker=shop)
        Job.objects.create(kind=kind, broker=shop, audit_id=started.pk, created_ms=1)
    client.force_login(make_user("ada", (Role.ADMINISTRATOR, None)))
    page = read_html(client.get(AUDIT))
    replay = Job.objects.get(kind="replay").pk
    assert re.findall(r'href="(/replays/\d+)"', page) == [f"/replays/{replay}"]


def test_broker_error_details_are_hidden_from_vhost_operators(client: Client) -> None:
    shop = make_broker("shop")
    noor = make_user("noor", (Role.OPERATOR, shop, "tenant-*"))
    said = "10.0.0.7:5672 closed the connection."
    entry("letters.look", noor, shop, vhost="tenant-a", outcome="failed", detail=said)
    for user, reads in ((noor, False), (make_user("ann", (Role.ADMINISTRATOR, shop)), True)):
        client.force_login(user)
        assert (said in read_html(client.get(AUDIT))) == reads
