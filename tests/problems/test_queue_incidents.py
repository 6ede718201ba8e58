"""A failing queue's symptoms share one row, one page and one acknowledgment, and unrelated problems don't."""

import pytest

from brokers.alerts.models import Alert
from brokers.core.clock import DAY_MS, now_ms
from brokers.core.severity import Severity
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence
from brokers.problems.links import get_problem_url
from brokers.problems.tracking import track_problems
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.models import Grant, Role
from tests.alerts.rows import make_rule
from tests.problems.support import fire_alert, get_problem_statuses, list_problem_rows, store_poll
from tests.shell.api.test_alerts import api_for, send_json
from tests.support.builders import make_user, snapshot_queue
from tests.support.warren.detectors import store_findings
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def build_finding(code, **fields):
    defaults = {"kind": "queue", "vhost": "a", "name": "pay", "severity": Severity.WARNING, "title": code.title()}
    return Finding(code=code, **defaults | fields)


FAILING = build_finding("failing", detail="68% of attempts failed. 7 messages waiting.")


class Scene:
    """`pay` and `refund` share the dead-letter queue `dead`. Only `mail` uses `mail.dead`."""

    def __init__(self):
        queues = [snapshot_queue("a", name, ready=7, unacked=0, consumers=1) for name in ("pay", "refund", "mail")]
        for name, sources in (("dead", ("pay", "refund")), ("mail.dead", ("mail",))):
            detail = QueueDetail(type="classic", dead_letters_of=sources, dead_letter_sources=len(sources))
            queues.append(snapshot_queue("a", name, detail=detail, ready=0, unacked=0, consumers=0))
        self.broker = store_poll(*queues)
        self.groups = []
        self.client = signed_in(make_user("mara", Role.OPERATOR))

    def detect(self, *findings):
        store_findings(self.broker, "failing", *findings)
        track_problems(now_ms())

    def fire(self, title, queue="pay", **rule):
        return fire_alert(make_rule(title, **rule), self.broker, "a", queue)

    def add_failure_group(self, number, source, age_ms=0):
        queues = (("a", source),) if source else ()
        fields = {"name": "dead", "title": f"Group {number}", "queues": queues, "source_queue": source}
        self.groups.append(build_finding(f"failure.{number}", since_ms=now_ms() - age_ms, **fields))
        store_findings(self.broker, "failure_groups", *self.groups)
        track_problems(now_ms())

    def acknowledge(self):
        Page.open(self.client, list_problem_rows()[0].url).press("Acknowledge")


@pytest.fixture
def scene():
    return Scene()


def list_titles_by_row():
    return sorted(sorted(problem.title for problem in row.problems) for row in list_problem_rows())


def list_unacknowledged():
    return sorted(name for name, status in get_problem_statuses().items() if status == "unacknowledged")


def test_team_member_acknowledges_only_the_teams_part_of_an_incident(scene):
    user, team = make_user(), Team.objects.create(name="Mail", queues=[{"name": "mail"}])
    Team.objects.create(name="Platform", queues=[{"name": "*.dead"}])
    Grant.objects.create(user=user, role=Role.OPERATOR, team=team)
    scene.client = signed_in(user)
    scene.fire("Lag", "mail")
    scene.fire("Depth", "mail.dead")
    assert list_titles_by_row() == [["Depth", "Lag"]]
    scene.acknowledge()
    track_problems(now_ms())
    assert list_unacknowledged() == ["Depth on mail.dead"]


def test_only_symptoms_with_the_same_source_are_joined(scene):
    for title, queue in (("Lag", "pay"), ("Shared", "dead"), ("Mail lag", "mail"), ("Mail dead", "mail.dead")):
        scene.fire(title, queue)
    for number, source in enumerate(("pay", "refund", ""), 1):
        scene.add_failure_group(number, source)
    scene.detect(FAILING)
    others = [["Group 2"], ["Group 3"], ["Mail dead", "Mail lag"]]
    assert list_titles_by_row() == [["Failing", "Group 1", "Lag"], *others, ["Shared"]]
    scene.detect(FAILING, build_finding("dead_letters_grow", name="dead", source_queue="pay"))
    assert list_titles_by_row() == [["Failing", "Group 1", "Lag", "Shared"], *others]


def test_old_failure_group_joins_only_failing_work_and_neither_dates_nor_acknowledges_it(scene):
    scene.add_failure_group(1, "pay", DAY_MS)
    Occurrence.objects.update(
        acknowledged_ms=now_ms() - DAY_MS, acknowledged_severity="warning", acknowledged_scope="incident"
    )
    alert = scene.fire("Lag")
    assert list_titles_by_row() == [["Group 1"], ["Lag"]]
    scene.detect(FAILING)
    assert [row.started_ms for row in list_problem_rows()] == [alert.began_ms]
    assert list_unacknowledged() == ["Failing on pay", "Lag on pay"]


@pytest.mark.parametrize(
    ("client", "rows"), [("billing", 1), ("app@10.0.0.1", 2), ("app@gateway", 2), ("rabbitConnectionFactory#1f:0", 2)]
)
def test_only_an_applications_own_name_joins_its_queues(client, rows):
    detail = QueueDetail(type="classic", last_clients=(client,))
    store_poll(*(snapshot_queue("a", name, detail=detail, ready=5, unacked=0, consumers=0) for name in "xy"))
    assert len(list_problem_rows()) == rows


def test_every_link_and_list_shows_one_incident(scene):
    scene.fire("Lag", severity="critical")
    scene.add_failure_group(1, "pay")
    scene.detect(FAILING)
    [row] = list_problem_rows()
    for member in row.members:
        page = scene.client.get(member.url).context["page"]
        assert (page.row.key, page.impact) == (row.key, "7 waiting")
    assert Page.open(scene.client, row.url).text.count("waiting") == 1
    assert "1 critical." in Page.open(scene.client, "/").text
    assert FAILING.detail in Page.open(scene.client, f"/problems?open={row.key}").text
    lines = scene.client.get(row.object_url).context["page"].status.lines
    assert [(line.row.key, line.row.count) for line in lines if line.row] == [(row.key, 3)]
    Alert.objects.all().delete()
    assert "“Lag” ended" in Page.open(scene.client, row.url).text
    assert [one.key for one in list_problem_rows()] == [row.key]


def test_many_similar_incidents_share_a_row(scene):
    scene.detect(*(build_finding(code, name=name) for name in "uvwxyz" for code in ("failing", "stalled")))
    [row] = list_problem_rows()
    assert row.object == "6 queues"
    assert [one.object for one in scene.client.get(row.url).context["page"].rows] == list("uvwxyz")
    scene.client.post(f"{row.action_base_url}/acknowledge")
    assert list_unacknowledged() == []


def test_acknowledgment_covers_later_symptoms_but_no_higher_severity_or_loss(scene):
    scene.detect(FAILING)
    scene.acknowledge()
    lag = scene.fire("Lag")
    scene.add_failure_group(1, "pay")
    scene.fire("Unacked", measure="unacked", severity="critical")
    scene.detect(FAILING, build_finding("lost", is_loss=True))
    assert list_unacknowledged() == ["Lost on pay", "Unacked on pay"]
    assert [alert for alert in Alert.objects.all() if alert.acknowledged_problem] == [lag]
    assert [row.status for row in list_problem_rows()] == ["unacknowledged"]


@pytest.mark.parametrize(
    "steps",
    [
        [{"is_loss": True, "level": level} for level in (10.0, 19.0, 21.0)],
        [{"is_loss": True, "messages": count} for count in (10, 19, 21)],
        [{"level": 1.0}, {"level": 50.0}, {"is_loss": True}],
    ],
)
def test_further_loss_ends_the_acknowledgment(scene, steps):
    first, similar, worse = (build_finding("lost", **fields) for fields in steps)
    scene.detect(FAILING, first)
    scene.acknowledge()
    scene.detect(FAILING, similar)
    assert list_unacknowledged() == []
    for _ in range(2):
        scene.detect(FAILING, worse)
        assert list_unacknowledged() == ["Lost on pay"]


def test_button_skips_loss_that_its_page_did_not_show(scene):
    scene.fire("Lag")
    scene.detect(FAILING)
    page = Page.open(scene.client, list_problem_rows()[0].url)
    scene.detect(FAILING, build_finding("lost", is_loss=True, since_ms=now_ms() - 60_000))
    page.press("Acknowledge")
    assert list_unacknowledged() == ["Lost on pay"]


def test_api_acknowledges_and_unacknowledges_the_incident(scene):
    scene.fire("Lag", severity="critical")
    scene.detect(FAILING)
    api = api_for(Role.OPERATOR)
    lag, failing = api.get("/problems")["items"]
    url = f"/brokers/{scene.broker.pk}/incidents/{lag['incident']['key']}/acknowledge"
    send_json(api_for(Role.VIEWER), "POST", url, {}, 403)
    for removal, others in ((url, ["Lag on pay"]), (f"{failing['url']}/acknowledge", [])):
        send_json(api, "POST", url, {}, 204)
        assert list_unacknowledged() == []
        send_json(api, "DELETE", removal, None, 204)
        scene.detect(FAILING)
        assert list_unacknowledged() == ["Failing on pay", *others]


def test_api_acknowledges_one_problem_without_its_incident_or_later_loss(scene):
    scene.fire("Lag")
    scene.detect(FAILING)
    url = get_problem_url(FAILING.get_identity(scene.broker.pk))
    send_json(api_for(Role.OPERATOR), "POST", f"{url}/acknowledge", {})
    scene.add_failure_group(1, "pay")
    assert list_unacknowledged() == ["Group 1 on dead", "Lag on pay"]
    scene.detect(build_finding("failing", is_loss=True))
    assert "Failing on pay" in list_unacknowledged()


def test_paused_broker_keeps_the_acknowledgment():
    store_poll(snapshot_queue("a", "pay", ready=5, unacked=0, consumers=0))
    api = api_for(Role.OPERATOR)
    url = list_problem_rows()[0].url
    send_json(api, "POST", f"{url}/acknowledge", {"comment": "On it"})
    Broker.objects.update(paused=True)
    assert api.get(url)["comment"] == "On it"


@pytest.mark.parametrize("kind", ["shovel", "vhost", "user", "queue"])
def test_page_shows_any_finding(scene, kind):
    links = (("Restart…", "/restart"),)
    finding = build_finding("gone", kind=kind, name="x", is_loss=True, messages=122, links=links, command="fix it")
    scene.detect(finding)
    url = get_problem_url(finding.get_identity(scene.broker.pk))
    text = Page.open(scene.client, url).text
    assert text.index("122 lost") < text.index("Related change") < text.index("fix it") < text.index("Restart…")
    text = Page.open(signed_in(make_user(None, Role.VIEWER)), url).text
    assert "Restart…" not in text


def test_lone_failure_group_is_named_after_its_source_except_in_the_api(scene):
    scene.add_failure_group(1, "refund")
    scene.add_failure_group(2, "")
    assert {row.title: row.object for row in list_problem_rows()} == {"Group 1": "refund", "Group 2": "dead"}
    assert [one["name"] for one in scene.client.get("/api/v1/problems").json()["items"]] == ["dead", "dead"]


def test_closed_event_names_its_acknowledgment_once(scene):
    scene.detect(build_finding("purged", is_event=True, since_ms=now_ms()))
    [row] = list_problem_rows()
    scene.acknowledge()
    for url in (row.url, "/history"):
        assert Page.open(scene.client, url).text.count("Acknowledged by mara") == 1


def test_expected_dialog_names_the_incidents_alert_that_keeps_firing(scene):
    scene.fire("Lag")
    scene.fire("Mail lag", "mail")
    scene.detect(FAILING)
    url = get_problem_url(FAILING.get_identity(scene.broker.pk))
    dialog = Page.open(scene.client, url).follow("Silence…")
    assert "This silences “Failing” on pay. The alert rule “Lag” keeps firing." in dialog.text
