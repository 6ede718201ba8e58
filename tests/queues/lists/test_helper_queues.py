"""A library's idle helper queues are collapsed in the list, and stay out of Overview's rankings."""

import pytest

from brokers.core.clock import now_ms
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.details import QueueDetail
from dashboard.accounts.models import Role
from dashboard.operations.views.selected_rows import _collect_selected_rows
from dashboard.overview.queries.page import build_overview
from dashboard.queues.lists.listing import Queues
from tests.problems.support import store_poll
from tests.shell.api.conftest import make_api_client
from tests.support.builders import EVERYTHING, make_user, snapshot_queue
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db
EMPTY = {"ready": 0, "unacked": 0, "consumers": 0}


def make_delay_queues(count=28):
    return [snapshot_queue("a", f"celery_delayed_{level}", **EMPTY) for level in range(count)]


def list_names(client, **query):
    return sorted(row.name for row in client.get("/queues", query).context["list"].rows)


@pytest.fixture
def viewer():
    return make_user(None, Role.VIEWER)


def test_idle_helpers_are_collapsed_only_in_the_unfiltered_page(viewer):
    broker = store_poll(*make_delay_queues(), snapshot_queue("a", "orders", **EMPTY))
    client = signed_in(viewer)
    assert list_names(client) == list_names(client, vhost="a") == ["orders"]
    page = Page.open(client, "/queues")
    assert "29 queues" in page.text
    assert "1–28 of 28" in page.follow("Show 28 idle celery_delayed_*").text
    assert len(list_names(client, name="delayed")) == 28
    assert b"".join(client.get("/queues", {"format": "csv"})).count(b"celery_delayed_") == 28
    assert make_api_client(viewer).get(f"/brokers/{broker.pk}/queues")["total"] == 29


def test_selecting_all_pages_leaves_out_collapsed_helpers(rf):
    store_poll(*make_delay_queues(), snapshot_queue("a", "orders", **EMPTY))
    request = rf.post("/queues", {"all": "1"})
    assert _collect_selected_rows(request, Queues(), OPERATIONS["queue.delete"], EVERYTHING, None).object_count == 1


def test_helper_with_messages_or_a_fault_keeps_its_row(viewer):
    busy = snapshot_queue("a", "celery_delayed_26", **EMPTY | {"ready": 5})
    down = snapshot_queue("a", "celery_delayed_27", detail=QueueDetail(type="quorum", state="minority"), **EMPTY)
    store_poll(*make_delay_queues(26), busy, down)
    assert list_names(signed_in(viewer)) == ["celery_delayed_26", "celery_delayed_27"]


@pytest.mark.parametrize(("helpers", "others"), [(2, 1), (28, 0)])
def test_collapsing_must_save_rows_and_leave_some(viewer, helpers, others):
    store_poll(*make_delay_queues(helpers), *[snapshot_queue("a", "orders", **EMPTY)][:others])
    assert len(list_names(signed_in(viewer))) == helpers + others


def test_overview_ranks_only_helpers_that_hold_messages():
    busy = snapshot_queue("a", "celery_delayed_27", ready=5)
    store_poll(*make_delay_queues(27), busy, snapshot_queue("a", "orders", **EMPTY))
    top = build_overview(EVERYTHING, None, "", now_ms()).top.depth
    assert [queue.snapshot.table("queue").objects[queue.row].name for queue in top] == ["celery_delayed_27", "orders"]
