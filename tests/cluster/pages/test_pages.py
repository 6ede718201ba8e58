"""The fleet, broker and collector pages: permissions, escaping and query counts."""

import time

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext

from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent, PollState
from brokers.registry.details import NodeDetail, QueueDetail, VhostDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role, User
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
HOSTILE = "<script>alert('x')</script>\"%2F../\u202eabc\n😀"
HOST = "10.4.0.12"


def now() -> int:
    return time.time_ns() // 1_000_000


def signed_in(user: User) -> Client:
    client = Client()
    client.force_login(user)
    return client


def polled(name: str = "shop", vhosts: tuple[str, ...] = ("mine", "theirs")) -> Broker:
    """Return a broker with one node and, in each vhost, a queue without consumers."""
    broker = make_broker(name, management_url=f"http://{HOST}:15672", password="stored-secret")
    for moment, counted in ((now() - 10_000, 0), (now(), 100)):
        append_snapshot(
            broker,
            {
                Kind.NODE: [
                    SnapshotObject(
                        "", "rabbit@secret-node", {"running": 1, "memory_used": 9, "memory_limit": 10}, NodeDetail()
                    )
                ],
                Kind.VHOST: [
                    SnapshotObject("", vhost, {"queues": 1, "ready": 7, "published": counted}, VhostDetail())
                    for vhost in vhosts
                ],
                Kind.QUEUE: [snapshot_queue(vhost, f"queue of {vhost}", ready=7, consumers=0) for vhost in vhosts],
            },
            whole={"ready": 7_654_321, "queues": len(vhosts), "connections": 4_321, "published": counted},
            at_ms=moment,
        )
    return broker


def fail(broker: Broker) -> None:
    PollState.objects.filter(broker=broker).update(
        failures=3,
        failing_since_ms=now(),
        error_detail=f"Connection refused on {HOST}:15672.",
        error_remedy="Start the broker.",
    )


@pytest.mark.parametrize("path", ["/", "/problems", "/brokers/{id}/cluster", "/settings/brokers"])
def test_pages_render_for_reachable_and_unreachable_brokers(path: str) -> None:
    broker = polled()
    client = signed_in(make_user("admin", Role.ADMINISTRATOR))
    answers = client.get(path.format(id=broker.pk))
    assert answers.status_code == 200
    assert "shop" in read_html(answers)
    fail(broker)
    silent = read_html(client.get(path.format(id=broker.pk)))
    assert f"Connection refused on {HOST}:15672." in silent


@pytest.mark.parametrize("path", ["/", "/brokers/{id}?vhost=mine", "/problems", "/settings/brokers"])
@pytest.mark.parametrize("down", [False, True])
def test_pages_leak_nothing_to_a_vhost_viewer(path: str, down: bool) -> None:
    broker, other = polled(), polled("other-broker")
    BrokerEvent.objects.create(broker=broker, at_ms=now(), kind="x", severity="notice", title="event-of-the-whole")
    if down:
        fail(broker)
    page = signed_in(make_user("v", (Role.VIEWER, broker, "mine"))).get(path.format(id=broker.pk))
    assert page.status_code == 200
    text = read_html(page)
    for hidden in ("theirs", "other-broker", "secret-node", HOST, "7,654,321", "4,321", "event-of-the-whole", "watch"):
        assert hidden not in text
    assert signed_in(make_user("w", (Role.VIEWER, broker, "mine"))).get(f"/brokers/{other.pk}").status_code == 404


def test_vhost_with_a_down_queue_shows_a_problem() -> None:
    broker, gone = make_broker("shop"), QueueDetail(type="classic", state="down")
    vhosts = [SnapshotObject("", name, {"queues": 1, "ready": 0}, VhostDetail()) for name in ("calm", "pay")]
    queues = [snapshot_queue("calm", "mails", ready=0, consumers=1), snapshot_queue("pay", "orders", detail=gone)]
    append_snapshot(broker, {Kind.VHOST: vhosts, Kind.QUEUE: queues})
    page = read_html(signed_in(make_user("v", Role.VIEWER)).get(f"/brokers/{broker.pk}/cluster"))
    assert ">Queue down</span>" in page
    assert page.count(">No problems</span>") == 1


def test_vhost_viewer_sees_a_note_about_hidden_data() -> None:
    broker = polled()
    limited = signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
    text = read_html(limited.get("/settings/brokers"))
    assert "1 broker is hidden because your access is limited to some vhosts." in text
    assert "Polling details require access to all" in text
    assert "Add a broker to start polling." not in text
    # They can't see nodes, and a column of empty cells would suggest that there are none.
    assert ">Nodes up</th>" not in read_html(limited.get("/"))
    whole = make_broker("whole")
    both = signed_in(make_user("b", (Role.VIEWER, broker, "mine"), (Role.VIEWER, whole, "")))
    fleet = read_html(both.get("/"))
    assert ">Nodes up</th>" in fleet
    assert fleet.count(">No access</td>") == 2


def test_empty_overview_prompts_administrators_to_add_a_broker() -> None:
    assert "/settings/brokers/add" in read_html(signed_in(make_user("a", Role.ADMINISTRATOR)).get("/"))
    nobody = read_html(signed_in(make_user("n")).get("/"))
    assert "/settings/brokers/add" not in nobody
    assert "You don’t have access to any broker yet" in nobody


def test_pages_render_before_the_first_poll() -> None:
    broker = make_broker("fresh")
    client = signed_in(make_user("a", Role.ADMINISTRATOR))
    assert "fresh" in read_html(client.get("/"))
    assert client.get(f"/brokers/{broker.pk}").status_code == 200
    assert client.get("/settings/brokers").status_code == 200


@pytest.mark.parametrize("path", ["/", "/problems", "/brokers/{id}/cluster", "/settings/brokers"])
def test_pages_escape_every_name(path: str) -> None:
    broker = polled(HOSTILE[:40], (HOSTILE, "/"))
    fail(broker)
    PollState.objects.filter(broker=broker).update(failures=0, error_detail=HOSTILE)
    BrokerEvent.objects.create(broker=broker, at_ms=now(), kind="x", severity="notice", title=HOSTILE)
    page = signed_in(make_user("a", Role.ADMINISTRATOR)).get(path.format(id=broker.pk))
    assert page.status_code == 200
    assert "<script>alert" not in read_html(page)


@pytest.mark.parametrize("path", ["/brokers/999999", "/brokers/999999/try-now"])
def test_unknown_broker_returns_404(path: str) -> None:
    client = signed_in(make_user("a", Role.ADMINISTRATOR))
    assert (client.post(path) if path.endswith("now") else client.get(path)).status_code == 404


def test_polling_on_demand_requires_the_operator_role() -> None:
    broker = polled()
    assert signed_in(make_user("v", (Role.VIEWER, broker))).post(f"/brokers/{broker.pk}/try-now").status_code == 403
    assert PollState.objects.get(broker=broker).next_due_ms > 0
    operator = signed_in(make_user("o", (Role.OPERATOR, broker)))
    assert operator.get(f"/brokers/{broker.pk}/try-now").status_code == 405
    assert operator.post(f"/brokers/{broker.pk}/try-now").status_code == 302
    assert PollState.objects.get(broker=broker).next_due_ms == 0
    assert AuditEntry.objects.filter(action="broker.poll_now", outcome="done").count() == 1


def test_poll_now_button_is_hidden_from_viewers() -> None:
    broker = polled()
    fail(broker)
    viewer = read_html(signed_in(make_user("v", (Role.VIEWER, broker))).get(f"/brokers/{broker.pk}"))
    operator = read_html(signed_in(make_user("o", (Role.OPERATOR, broker))).get(f"/brokers/{broker.pk}"))
    assert "Poll now" not in viewer
    assert "Poll now" in operator


@pytest.mark.parametrize(("path", "most"), [("/", 24), ("/brokers/{id}/cluster", 29), ("/settings/brokers", 1)])
@pytest.mark.usefixtures("without_problem_badge")
def test_query_count_does_not_grow_with_vhosts(path: str, most: int) -> None:
    brokers = [polled(f"broker-{number}", tuple(f"v{one}" for one in range(1 + 5 * number))) for number in range(3)]
    counts = []
    for seen in (brokers[:1], brokers[-1:]):
        user = make_user(None, *((Role.VIEWER, broker) for broker in seen))
        client = signed_in(user)
        client.get(path.format(id=seen[0].pk))
        with CaptureQueriesContext(connection) as asked:
            client.get(path.format(id=seen[0].pk))
        counts.append(len(asked))
    assert counts[0] == counts[1]
    assert counts[0] <= most + 12


@pytest.mark.parametrize("rest", ["", "/points", "/queues", "/queue?vhost=a&name=b", "/queue/points?vhost=a&name=b"])
def test_out_of_range_broker_id_returns_404(rest: str) -> None:
    assert signed_in(make_user(None, Role.ADMINISTRATOR)).get(f"/brokers/{2**63}{rest}").status_code == 404
