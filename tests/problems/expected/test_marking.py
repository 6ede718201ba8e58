"""Marking problems as expected on pages, in the API and in team files."""

from io import StringIO

import pytest
from django.core.management import call_command
from msgspec.structs import replace

from brokers.alerts.files.rules_file import RulesFileError
from brokers.core.severity import Severity
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence
from brokers.findings.silences.levels import suggest_upper_level
from brokers.findings.silences.models import Silence
from brokers.teams.models import QueueProfile, Team
from brokers.teams.teams_file import dump_teams, read_teams
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Role
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.notifications.scene import make_chat
from tests.problems.outage import store_node_outage
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.cases import all_cases
from tests.support.warren.detectors import store_findings
from tests.support.warren.pages import Page, signed_in

MARK = "Silence"
ODD = Finding(code="odd", kind="vhost", vhost="/", name="/", severity=Severity.WARNING, title="Odd")


@pytest.fixture
def path(shop) -> str:
    shop.ready = 100
    shop.consumers = 0
    shop.wait(30)
    return f"/brokers/{shop.broker.pk}/problems/{shop.list_problems()[0]['key']}/expect"


@pytest.fixture
def apply_file(tmp_path):
    def apply(text: str) -> str:
        output = StringIO()
        (tmp_path / "teams.yaml").write_text(text)
        call_command("teams", "apply", str(tmp_path / "teams.yaml"), stdout=output, stderr=output)
        return output.getvalue()

    return apply


@pytest.mark.gate
def test_api_requires_the_operator_role_and_audits(shop, path):
    viewer = make_api_client(make_user("vera", Role.VIEWER))
    stranger = make_api_client(make_user("sam", (Role.OPERATOR, shop.broker, "other")))
    assert [api.status(path, "POST", {}) for api in (viewer, stranger)] == [403, 404]
    assert shop.api.status(path, "POST", {"up_to": 99}) == 422
    created = shop.api.call("POST", path, {"reason": "Retired"}).json()
    assert (created["level"], created["up_to"], created["created_by"]) == (100, 200, "olga")
    assert viewer.get("/expectations")["items"] == [created]
    assert stranger.get("/expectations")["items"] == []
    assert [one["expectation_id"] for one in shop.list_problems("status=expected")] == [created["id"]]
    assert "Retired" in Page.open(shop.client, "/silenced").text
    undo = f"/brokers/{shop.broker.pk}/expectations/{created['id']}"
    assert [api.status(undo, "DELETE") for api in (viewer, stranger, shop.api, shop.api)] == [403, 404, 204, 404]
    assert len(shop.list_problems()) == 1
    done = AuditEntry.objects.filter(action__startswith="problem.", outcome="done").order_by("pk")
    assert [entry.action for entry in done] == ["problem.expect", "problem.unexpect"]


@pytest.mark.slow
def test_dialog_rejects_bad_input_and_a_problem_that_has_changed(shop, path):
    dialog = Page.open(shop.client, path)
    for entered in ({"up_to": "many"}, {"up_to": "-1"}, {"seen": "other"}, {"when": "pattern", "work_interval": "x"}):
        assert dialog.press(MARK, **entered).status == 422
    shop.ready = 5000
    shop.wait(30)
    assert "The level is now 5,000 messages waiting" in dialog.press(MARK).text
    assert signed_in(make_user("vera", Role.VIEWER)).get(path, follow=True).status_code == 403
    assert not Silence.expectations.exists()


@pytest.mark.slow
def test_a_work_pattern_hides_the_problem_only_until_it_applies(shop, path):
    Page.open(shop.client, path).press(MARK, when="pattern", work_pattern="batch", work_interval="1d", reason="Export")
    assert QueueProfile.objects.values_list("work_pattern", "work_interval").get() == ("batch", "1d")
    assert shop.list_problems() == []
    assert "Periodic batches, 1d Export" in Page.open(shop.client, "/silenced").text
    # The simulated polls ignore the pattern, like those of a queue whose batch is late.
    shop.wait(150)
    assert len(shop.list_problems()) == 1


@pytest.mark.slow
def test_a_queue_can_be_unused_before_it_has_a_problem(shop):
    shop.wait(30)
    dialog = Page.open(shop.client, f"/brokers/{shop.broker.pk}/queue/expect", vhost="/", name="work")
    assert dialog.press("Save", work_pattern="unused").status == 422
    shop.consumers = 0
    shop.wait(30)
    dialog.press("Save", work_pattern="unused")
    shop.wait(120)
    shop.ready = 3
    assert shop.wait(180) == []
    dialog.press("Save", work_pattern="")
    assert len(shop.list_problems()) == 1


@pytest.mark.slow
def test_only_the_selected_members_of_an_incident_are_marked(db):
    store_node_outage()
    user = make_user("olga", Role.OPERATOR)
    api = make_api_client(user)
    node, *queues = [one for one in api.get("/problems")["items"] if one["incident"]]
    path = f"/brokers/{node['broker_id']}/problems/{node['key']}/expect"
    assert api.status(path, "POST", {"recurring": True}) == 422
    refused = Page.open(signed_in(user), path).press(MARK, member=[one["key"] for one in queues[1:]], seen="other")
    assert refused.status == 422
    assert "Queue down on orders.0 (vhost b)" in refused.text
    refused.press(MARK)
    assert [one["name"] for one in api.get("/problems")["items"]] == [queues[0]["name"], "unrelated"]


@pytest.mark.gate
@pytest.mark.usefixtures("path")
def test_team_file_applies_at_once_and_survives_a_round_trip(shop, apply_file):
    text = "- name: Legacy\n  members: []\n  expected: [{problem: no_consumer, vhost: /, name: wo*, up_to: 1k}]\n"
    apply_file(text)
    assert shop.list_problems() == []
    assert read_teams(dump_teams().encode()) == read_teams(text.encode())
    admin = make_api_client(make_user("ada", Role.ADMINISTRATOR))
    saved = admin.call("PUT", f"/teams/{Team.objects.get().pk}", {"name": "Legacy"}).json()
    assert saved["expected"][0]["up_to"] == 1000
    apply_file("- {name: Owner, queues: [work]}")
    assert len(shop.list_problems()) == 1
    assert "Did you mean no_consumer?" in apply_file(text.replace("no_consumer", "no_consumers"))


@pytest.mark.slow
def test_a_teams_pattern_covers_later_faults_up_to_their_level(shop, apply_file):
    apply_file("- {name: Events, expected: [{problem: unroutable, name: '*'}]}")
    shop.drop_rate = 20 / 60
    assert shop.wait(240) == []
    assert "Remove the entry" in Page.open(shop.client, "/problems", status="silenced").press("End silence").text
    shop.drop_rate = 4
    assert shop.wait(180) == ["Warning"]


@all_cases(
    ("entries", "error"),
    [
        ("{problem: No consumers, name: a}", "Enter a problem code"),
        ("{problem: node_down, name: '*'}", "silence an outage"),
        ("{problem: link_down, name: '*', up_to: 1}", "silence an outage"),
        ("{problem: deleted_with_messages, name: '*'}", "requires a number"),
        ("{problem: purged, name: '*', up_to: any}", "requires a number"),
        ("{problem: unroutable}", "Enter a broker, vhost or name"),
        ("{problem: unroutable, name: a, up_to: 4/s}", "own unit"),
        ("{problem: unroutable, name: a, up_to: .nan}", "own unit"),
        ("{problem: unroutable, name: a, up_to: true}", "own unit"),
        ("{problem: unroutable, name: a}, {problem: unroutable, name: a, up_to: 3}", "listed twice"),
    ],
)
def test_team_file_errors_say_what_to_write(entries, error):
    with pytest.raises(RulesFileError, match=error):
        read_teams(f"- name: A\n  expected: [{entries}]".encode())


@all_cases(
    ("level", "unit", "upper"),
    [(20, "messages per minute", 40), (1, "messages waiting", 6), (60, "% failing", 80), (2, "links down", 2)],
)
def test_upper_level_fits_the_unit(level, unit, upper):
    assert suggest_upper_level(level, unit) == upper


@pytest.mark.slow
@pytest.mark.parametrize(("terms", "up_to"), [("", 40), (", up_to: any", None), (", up_to: 70", 70)])
def test_a_teams_upper_level_survives_an_unknown_level_and_an_absence(shop, apply_file, clock, terms, up_to):
    def report(level):
        finding = replace(ODD, level=level, may_be_intended=True)
        store_findings(shop.broker, "timeouts", finding)
        shop.wait(30)
        return Silence.expectations.get()

    shop.wait(30)
    apply_file(f"- name: A\n  expected: [{{problem: odd, vhost: /{terms}}}]")
    report(None)
    assert report(20).up_to == up_to
    store_findings(shop.broker, "timeouts")
    shop.wait(30)
    clock.advance(7200)
    shop.wait(30)
    assert report(5000).up_to == up_to
    assert bool(shop.list_problems()) == (up_to is not None)


@pytest.mark.slow
def test_undo_clears_the_ending_of_a_problem_that_an_alert_kept_open(shop, path):
    make_rule(measure="ready", above=10, for_ms=0)
    shop.wait(60)
    Page.open(shop.client, path).press(MARK)
    shop.wait(30)
    assert Occurrence.objects.get(ended_ms=None).ending == "Silenced by olga until it gets worse."
    Page.open(shop.client, "/silenced").press("End now")
    shop.wait(30)
    assert Occurrence.objects.get(ended_ms=None).ending == ""


@pytest.mark.slow
@pytest.mark.parametrize("terms", ["", ", up_to: any"])
@pytest.mark.parametrize("was_unused", [False, True])
def test_a_wildcard_does_not_hide_a_consumer_that_left(shop, apply_file, terms, was_unused):
    apply_file(f"- name: A\n  expected: [{{problem: no_consumer, name: '*'{terms}}}]")
    shop.ready = 100
    if was_unused:
        shop.consumers = 0
        assert shop.wait(180) == []
    shop.consumers = 1
    shop.last_clients = ("worker",)
    shop.wait(30)
    shop.consumers = 0
    assert shop.wait(180) == ["Warning"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fields", "sent"),
    [
        ({"unit": "messages waiting", "level": 90}, []),
        ({"unit": "messages lost", "level": 90, "is_event": True}, []),
        ({"unit": "messages lost", "level": 110, "is_event": True}, ["Warning"]),
        ({"unit": "messages lost", "level": 90, "is_event": True, "queues": (("/", "work"),)}, ["Warning"]),
        ({"unit": "stopped consumers", "level": 1}, ["Warning"]),
        ({"unit": "% of the limit", "level": 100, "severity": Severity.CRITICAL}, ["Critical"]),
        ({}, ["Warning"]),
    ],
)
def test_a_teams_number_covers_only_its_own_measured_harm(shop, apply_file, clock, fields, sent):
    shop.wait(30)
    apply_file("- {name: A, expected: [{problem: odd, name: '*', up_to: 100}]}\n- {name: B, queues: [work]}")
    store_findings(shop.broker, "timeouts", replace(ODD, since_ms=clock.now_ms, **fields))
    assert shop.wait(180) == sent


@pytest.mark.slow
@pytest.mark.parametrize(("body", "up_to"), [({}, 40), ({"up_to": None}, None)])
def test_the_first_level_sets_only_a_default_upper_level(shop, body, up_to):
    shop.wait(30)
    store_findings(shop.broker, "timeouts", ODD)
    assert shop.api.call("POST", shop.open_dialog().path.replace("/silence", "/expect"), body).json()["up_to"] is None
    for level in (20, 5000):
        store_findings(shop.broker, "timeouts", replace(ODD, level=level))
        shop.wait(30)
    assert [one["up_to"] for one in shop.api.get("/expectations")["items"]] == [up_to]
    assert bool(shop.list_problems()) == (up_to is not None)


@pytest.mark.slow
def test_the_tab_counts_the_rows_that_the_user_can_see(shop, path, apply_file):
    Page.open(shop.client, f"/brokers/{shop.broker.pk}/queue/expect", vhost="/", name="work").press(
        "Save", work_pattern="batch"
    )
    shop.api.call("POST", path, {})
    apply_file("- {name: A, expected: [{problem: unroutable, vhost: /}]}")
    stranger = signed_in(make_user("sam", (Role.OPERATOR, shop.broker, "other")))
    counts = [
        {tab.label: tab.count for tab in client.get("/problems").context["nav"].tabs}["Silenced"]
        for client in (shop.client, stranger)
    ]
    assert counts == ["3", "0"]


@pytest.mark.slow
@pytest.mark.parametrize("is_refusing", [False, True])
def test_a_reached_limit_is_an_outage_only_if_it_refuses_clients(shop, is_refusing):
    shop.wait(30)
    limit = replace(ODD, code="connection_limit", level=100, unit="% of the limit", may_be_intended=not is_refusing)
    store_findings(shop.broker, "timeouts", replace(limit, severity=Severity.CRITICAL) if is_refusing else limit)
    text = shop.open_dialog().text
    assert ("That is an outage" in text) == is_refusing
    assert ("Every time" in text) == ("In a team file" in text) == (not is_refusing)
    assert "Notify above" not in text


@pytest.mark.slow
@pytest.mark.parametrize("level_at_edit", [None, 35, 5000])
def test_editing_a_teams_entry_keeps_the_first_level(shop, apply_file, level_at_edit):
    def report(level):
        findings = [replace(ODD, level=level, may_be_intended=True)] if level else []
        store_findings(shop.broker, "timeouts", *findings)
        shop.wait(30)

    shop.wait(30)
    apply_file("- {name: A, expected: [{problem: odd, vhost: /}]}")
    report(20)
    report(level_at_edit)
    apply_file("- {name: A, expected: [{problem: odd, vhost: /, reason: Known}]}")
    assert bool(shop.list_problems()) == (level_at_edit == 5000)
    report(5000)
    assert Silence.expectations.values_list("reason", "up_to").get() == ("Known", 40)
    assert len(shop.list_problems()) == 1
    apply_file("- {name: A, expected: [{problem: odd, vhost: /, up_to: 6000}]}")
    assert shop.list_problems() == []


@pytest.mark.slow
@pytest.mark.parametrize("uses_api", [False, True])
def test_filling_queue_without_consumers_has_one_title_and_closes_with_one_mark(shop, uses_api):
    make_chat()
    make_webhook("hook", fallback=True)
    shop.max_length = 2500
    shop.ready = 2000
    shop.publish_rate = 1
    shop.consumers = 0
    sent = shop.run(210)
    title = sent["chat"][-1].rule
    assert title.startswith("No consumers, full in")
    assert sent["hook"][-1].rule == "Filling up"
    [problem] = shop.list_problems()
    if uses_api:
        shop.api.call("POST", f"/brokers/{shop.broker.pk}/problems/{problem['key']}/expect", {})
    else:
        dialog = shop.open_dialog()
        assert problem["title"] in dialog.text
        dialog.press(MARK)
    assert dict(Silence.expectations.values_list("fault", "recurring")) == {"filling": False, "no_consumer": False}
    assert shop.run_for_titles(120)["chat"] == [f"Ended: {title} (work on shop)"]
    assert shop.list_problems() == []
