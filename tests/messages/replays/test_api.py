"""`/api/v1/replays` on a real broker, with a worker in the test's process."""

import csv
import io
import json

import pytest

from brokers.jobs.models import Job
from brokers.messages.models import LedgerBatch
from dashboard.accounts.models import AuditEntry, Grant, Role
from tests.shell.api.conftest import check_problem, make_api_client
from tests.support.builders import make_user
from tests.support.waiting import wait_until
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
COUNTS = {"total": None, "left": None} | dict.fromkeys(
    [
        "sent",
        "put_back",
        "in_doubt",
        "unroutable",
        "held",
        "damaged",
        "came_back",
        "deleted",
        "to_inbox",
        "sent_before",
        "safety_copies",
        "possible_loss",
        "missing",
        "in_doubt_gone",
    ],
    0,
)


@pytest.fixture
def admin():
    return make_api_client(make_user("root", Role.ADMINISTRATOR))


def start_by_api(api, broker, vhost, **asked):
    answer = api.call("POST", "/replays", {"broker_id": broker.pk, "vhost": vhost, "queue": "dead", **asked})
    assert answer.status_code == 201, read_html(answer)
    started = json.loads(answer.content)
    assert answer.headers["Location"] == f"/api/v1/replays/{started['id']}"
    return started


def wait_for_state(api, replay, state="done"):
    path = f"/replays/{replay['id']}"
    wait_until(lambda: api.get(path)["state"] == state, 60, f"the replay is {state}", lambda: str(api.get(path)))
    return api.get(path)


def test_replay_runs_and_lists_every_message(watched_broker, vhost, shop, worker, admin):
    shop.dead_letter([b"a", b"b", b"c"])
    started = start_by_api(admin, watched_broker, vhost, to_exchange="orders", first=2, rate="500.000")
    assert started["rate"] == 500
    assert "500.000 is read as a decimal" in started["warnings"][0]
    assert started["to"] == {
        "kind": "exchange",
        "broker_id": watched_broker.pk,
        "vhost": vhost,
        "queue": None,
        "exchange": "orders",
        "key": None,
    }
    replay = wait_for_state(admin, started)
    assert replay["counts"] == COUNTS | {"total": 2, "sent": 2, "left": 1}
    listed = admin.get("/replays?state=done")
    assert (listed["total"], listed["items"]) == (1, [replay])
    ledger = admin.get(f"/replays/{replay['id']}/letters?page_size=1&page=2")
    assert ledger["total"] == 2
    [message] = ledger["items"]
    assert (message["outcome"], message["exchange"], message["routing_key"]) == ("sent", "orders", "order.created")
    assert admin.get(f"/replays/{replay['id']}/letters?outcome=in_doubt")["items"] == []


def test_dry_run_reports_where_messages_would_go(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a", b"b"])
    asked = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead", "dry_run": True}
    answer = admin.call("POST", "/replays", asked)
    assert answer.status_code == 200
    found = json.loads(answer.content)
    assert (found["total"], found["examined"], found["stay"]) == (2, 2, [])
    assert found["go"] == [{"exchange": "orders", "routing_key": "order.created", "queues": ["work"], "count": 2}]
    assert "x-death" in found["left_off"]
    assert AuditEntry.objects.get().detail == "Read 2 messages. Nothing was sent."


def test_csv_export_escapes_formulas(watched_broker, vhost, shop, worker, admin):
    shop.dead_letter([b"a"])
    replay = wait_for_state(admin, start_by_api(admin, watched_broker, vhost, to_exchange="orders", key="=1+1"))
    assert replay["counts"] == COUNTS | {"total": 1, "unroutable": 1, "left": 1}
    answer = admin.call("GET", f"/replays/{replay['id']}/letters?format=csv")
    assert answer.headers["Content-Disposition"] == f'attachment; filename="replay-{replay["id"]}.csv"'
    [row] = csv.DictReader(io.StringIO(b"".join(answer.streaming_content).decode()))
    assert (row["outcome"], row["routing_key"]) == ("unroutable", "'=1+1")


@pytest.mark.slow
def test_replay_can_be_resumed_paused_and_canceled(watched_broker, vhost, shop, worker, admin):
    shop.dead_letter([b"%d" % number for number in range(60)])
    replay = wait_for_state(admin, start_by_api(admin, watched_broker, vhost, canary=2, rate=2), "waiting")
    assert replay["counts"]["sent"] == 2
    path = f"/replays/{replay['id']}"
    assert admin.status(f"{path}/resume", "POST") == 200
    wait_until(lambda: admin.get(path)["counts"]["sent"] > 2, 20, "it goes on")
    assert admin.status(f"{path}/pause", "POST") == 200
    # On a busy machine, the response can arrive before the replay has paused.
    wait_for_state(admin, replay, "paused")
    assert json.loads(admin.call("POST", f"{path}/cancel").content)["state"] == "cancelled"
    assert admin.status(f"{path}/resume", "POST") == 409
    sent = admin.get(path)["counts"]["sent"]
    assert (shop.count("work"), shop.count("dead")) == (sent, 60 - sent)
    assert [entry.action for entry in AuditEntry.objects.order_by("id")] == [
        "letters.replay",
        "letters.resume_replay",
        "letters.pause_replay",
        "letters.cancel_replay",
        "letters.resume_replay",
    ]


def test_unconfirmed_messages_can_be_marked_as_delivered(watched_broker, vhost, shop, worker, admin):
    shop.dead_letter([b"a", b"b"])
    replay = wait_for_state(admin, start_by_api(admin, watched_broker, vhost, to_exchange="orders", key="nobody"))
    path = f"/replays/{replay['id']}/settle"
    assert admin.status(path, "POST", {"again": False}) == 409
    LedgerBatch.objects.filter(job_id=replay["id"]).update(outcomes=b"\2\3")
    answer = admin.call("POST", path, {"again": False, "lines": ["0-0"]})
    assert answer.status_code == 201
    made = wait_for_state(admin, json.loads(answer.content))
    assert (made["to"]["kind"], made["counts"]["deleted"]) == ("nowhere", 1)
    assert shop.bodies("dead") == [b"b"]


def test_invalid_request_names_the_field(watched_broker, vhost, shop, admin):
    whole = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead"}
    wrong = [
        ({"vhost": "nowhere"}, 422, "vhost"),
        ({"queue": "dad"}, 422, "queue"),
        ({"to_queue": "wirk"}, 422, "to_queue"),
        ({"to_queue": "work", "to_exchange": "orders"}, 422, None),
        ({"to_queue": "dead", "to_vhost": vhost, "to_broker_id": watched_broker.pk}, 422, None),
        ({"first": 0}, 422, "first"),
        ({"rate": -1}, 422, "rate"),
        ({"filters": {"died_after": "yesterday"}}, 422, "filters.died_after"),
        ({"filters": {"digests": ["x"]}}, 422, "filters.digests.0"),
        ({"filters": {"digests": []}}, 422, "filters.digests"),
        ({"filters": {"text": ""}}, 422, "filters.text"),
        ({"filter": {}}, 422, "filter"),
        ({"broker_id": 999}, 404, None),
        ({"to_broker_id": 999}, 404, None),
    ]
    for change, status, field in wrong:
        answer = admin.call("POST", "/replays", whole | change)
        told = check_problem(answer)
        assert (answer.status_code, field in told.get("errors", {None: ""})) == (status, True), told
    assert not Job.objects.exists()
    start_by_api(admin, watched_broker, vhost)
    assert admin.status("/replays", "POST", whole) == 409


def test_replay_endpoints_enforce_permissions(watched_broker, vhost, shop, admin):
    operator = make_api_client(make_user("operator", (Role.OPERATOR, watched_broker, vhost)))
    whole = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead"}
    assert operator.status("/replays", "POST", whole) == 403
    Grant.objects.filter(user=operator.user).update(may_replay=True)
    assert operator.status("/replays", "POST", whole | {"to_vhost": "/"}) == 404
    replay = start_by_api(operator, watched_broker, vhost)
    assert operator.get(f"/replays/{replay['id']}")["state"] == "queued"

    viewer = make_api_client(make_user("viewer", (Role.VIEWER, watched_broker, vhost)))
    assert viewer.get("/replays")["total"] == 1
    assert viewer.status(f"/replays/{replay['id']}/cancel", "POST") == 403
    stranger = make_api_client(make_user("stranger", (Role.ADMINISTRATOR, watched_broker, "another")))
    assert stranger.get("/replays")["total"] == 0
    assert stranger.status(f"/replays/{replay['id']}") == 404
    assert stranger.status(f"/replays/{replay['id']}/letters") == 404
    assert stranger.status(f"/replays/{replay['id']}/cancel", "POST") == 404


def test_target_is_hidden_from_users_without_access(watched_broker, vhost, shop, admin):
    replay = start_by_api(admin, watched_broker, vhost, to_vhost="/")
    assert replay["to"]["vhost"] == "/"
    viewer = make_api_client(make_user("viewer", (Role.VIEWER, watched_broker, vhost)))
    assert viewer.get(f"/replays/{replay['id']}")["to"] == dict.fromkeys(replay["to"]) | {"kind": "own_queue"}
