"""An upgrade under steady traffic repeats and resolves nothing that is still true."""

import time
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

import pytest

from tests.alerts.receivers import http_receiver
from tests.apps.scorecard.application import Application, Delivery, dead_letter_to
from tests.apps.scorecard.broker import start_broker
from tests.apps.scorecard.workload import Setup, Workload
from tests.releases.catalog import BASELINE
from tests.releases.installation import create_empty_installation
from tests.releases.scenarios.program import ENVIRONMENT, connect_program
from tests.releases.source import extract_source
from tests.support.rabbitmq.versions import VERSIONS
from tests.support.waiting import wait_until
from tests.support.warren.dashboard_server import free_port, start_dashboard

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

STATES = ("firing", "silenced", "acknowledged")
FAULTY = {f"app.{fault}.{state}" for fault in ("stopped", "failing", "losing") for state in STATES}
# Warren 1.2 only asks about the faults that begin this soon after a broker is added.
FAULT_S = 130
# Longer than it takes to detect and notify about a problem anew, or to resolve one.
WATCH_S = 360
DETECTION_S = 270
RULE = {"name": "Lag", "vhost": "shop", "measure": "time_lag", "above": 60, "notify": ["on-call"]}


def start_traffic(app: Application) -> None:
    for state in STATES:
        app.publish(queue := app.declare(f"stopped.{state}"))
        app.consume(queue, until=FAULT_S)
        dead = app.declare_unbound(f"app.failing.{state}.dlq")
        for fault, arguments in (("failing", dead_letter_to(dead)), ("losing", None)):
            app.publish(queue := app.declare(f"{fault}.{state}", arguments))
            app.consume(queue, app.fail_after_fault(0.5))
    app.publish(healthy := app.declare("healthy"))
    app.consume(healthy, Delivery.ack)
    app.publish("unbound", at=FAULT_S)
    with app.open_channel() as channel:
        channel.queue_bind(app.declare_unbound("error.reports"), app.name, healthy)


@pytest.mark.parametrize("release", ["a53e2333", "75d8a28b", BASELINE])
def test_upgrade_repeats_and_resolves_nothing(release, tmp_path):
    source = extract_source(release)
    workload = Workload("upgrade", "app", start_traffic, Setup("upgrade", is_production=False), fault_s=FAULT_S)
    create_empty_installation(release, source, tmp_path / "data", "")
    with ExitStack() as stack:
        environment = stack.enter_context(start_broker(VERSIONS[-1], [workload], tmp_path / "broker"))
        receiver = stack.enter_context(http_receiver())
        old = start_dashboard(tmp_path / "data", environment=ENVIRONMENT, root=source)
        stack.callback(old.stop)
        program = connect_program(old, environment.broker)
        environment.started_s = time.time()
        start_traffic(Application(workload, environment))
        settings = {"url": f"http://127.0.0.1:{receiver.port}/"}
        channel = {"name": "on-call", "kind": "webhook", "settings": settings, "fallback": True}
        program.require("POST", "/alerts/channels", channel)
        if release == BASELINE:
            broken = {"name": "broken", "settings": {"url": f"http://127.0.0.1:{free_port()}/"}}
            program.require("POST", "/alerts/channels", channel | broken)
        # All backlogs are old by then, so their alerts share one notification.
        time.sleep(FAULT_S + RULE["above"] + 20)
        program.require("POST", "/alerts/rules", RULE)

        def list_problems(query=""):
            items = program.require("GET", f"/problems?page_size=200{query}")["body"]["items"]
            return [one for one in items if one["name"] in {*FAULTY, "app"} and one["severity"] != "notice"]

        def has_reported_everything():
            sent = [request.json for request in receiver.requests]
            notified = {(one["rule"] == RULE["name"], subject["name"]) for one in sent for subject in one["objects"]}
            # A release holds "No consumers" back if it has just sent the rule's alert about the same queue.
            expected = {(name.startswith("app.stopped"), name) for name in (*FAULTY, "app")}
            return notified >= expected and time.time() > environment.started_s + FAULT_S + DETECTION_S

        wait_until(has_reported_everything, 600, "the release reports every fault")
        for problem in list_problems():
            path = f"/brokers/1/problems/{problem['key']}"
            if problem["name"].endswith("silenced"):
                ends = (datetime.now(UTC) + timedelta(days=1)).isoformat()
                program.require("POST", f"{path}/silence", {"ends": ends, "reason": "Known"})
            elif problem["name"].endswith("acknowledged"):
                program.require("POST", f"{path}/acknowledge", {})
        quiet = quiet_other_kinds(program, list_problems) if release == BASELINE else {}
        old.stop()
        sent = len(receiver.requests)

        stack.callback(start_dashboard(old.data_dir, environment=old.environment).stop)
        time.sleep(WATCH_S)
        # Warren 1.2 left this queue out of the rule because of its name, so its alert is news.
        news = ["Warning: Lag (error.reports in shop on shop)"] if release == "75d8a28b" else []
        assert [one.json["title"] for one in receiver.requests[sent:]] == news
        after = {(one["name"], one["status"]) for one in (*list_problems(), *list_problems("&status=silenced"))}
        assert after >= {(name, name.rpartition(".")[2].replace("firing", "unacknowledged")) for name in FAULTY}
        assert program.require("GET", "/brokers/1/queues/shop/app.healthy")["body"]["state"] == "ok"
        assert not environment.failed
        assert {path: read_fields(program, path, fields) for path, fields in quiet.items()} == quiet


def quiet_other_kinds(program, list_problems):
    """Use what only the baseline has. Return the fields that must survive, by the path of their list."""
    [unroutable] = [one for one in list_problems() if one["name"] == "app"]
    program.require("POST", f"/brokers/1/problems/{unroutable['key']}/expect", {"up_to": None})
    [alert] = [one for one in program.require("GET", "/alerts")["body"]["items"] if one["name"] == "error.reports"]
    program.require("POST", f"/alerts/{alert['id']}/acknowledge", {"comment": "Known"})
    hours = {"days": ["sat"], "start_time": "22:00", "end_time": "06:00", "time_zone": "Europe/Berlin"}
    program.require("POST", "/alerts/silences", {"reason": "Nightly", "object": "night.*", "weekly": hours})
    wait_until(lambda: read_fields(program, "/system/problems", [("id",)]), 400, "the broken channel is reported")
    [channel] = program.require("GET", "/system/problems")["body"]["items"]
    program.require("POST", f"/system/problems/{channel['id']}/acknowledge", {"comment": "Known"})
    time.sleep(90)  # for the end of the expected problem
    fields = {
        "/expectations": ("name", "code", "up_to", "created_at"),
        "/alerts/silences": ("id", "broker_id", "vhost", "object", "names", "problem", "severity", "weekly", "ends_at"),
        "/system/problems": ("id", "kind", "name", "title", "started_at", "acknowledged_at", "comment"),
        "/alerts": ("id", "state", "began_at", "acknowledged_by", "comment"),
    }
    return {path: read_fields(program, path, [names]) for path, names in fields.items()}


def read_fields(program, path, like):
    """Return each item of a list, with the fields that the first of `like` has."""
    return [{name: one[name] for name in like[0]} for one in program.require("GET", path)["body"]["items"]]
