"""The findings page and accepted risks."""

import re
from html import unescape
from urllib.parse import parse_qs

import msgspec
import pytest
from django.core.management import call_command
from django.test import Client

from brokers.access.analysis.all_findings import compute_all_security_findings
from brokers.access.analysis.index import PermissionIndex
from brokers.core.severity import Severity
from brokers.detection.detectors import permissions
from brokers.findings.silences.models import Silence
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.permissions.findings import AccessFinding, audit_permissions
from brokers.rabbitmq.permissions.model import Definitions, build_access_index
from brokers.registry.models import Broker
from dashboard.access.actions import accepted_risks
from dashboard.access.queries import permission_cache
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Role
from tests.access.pages.conftest import definitions
from tests.access.pages.test_page import page, words
from tests.support.builders import SnapshotObject, append_snapshot, make_user
from tests.support.cases import all_cases
from tests.support.simulated.cluster import SimulatedCluster
from tests.support.simulated.large_definitions import generate_definitions as large
from tests.support.warren.detectors import run_detector
from tests.support.warren.pages import Page, signed_in

RISK = {"code": "unanchored", "user": "shipping", "vhost": "shop", "permission": "read", "expression": "orders"}


@pytest.fixture
def administrator(shop: Broker) -> Client:
    client = Client()
    client.force_login(make_user("anna", (Role.ADMINISTRATOR, shop)))
    return client


@all_cases(("rabbitmq", "erlang"), [("4.3.6", "29"), ("3.10.8", "25")])
def test_optimized_permission_audit_matches_the_reference_implementation(rabbitmq: str, erlang: str) -> None:
    for told in (definitions(), large(users=20, vhosts=5, objects=150)):
        access = build_access_index(msgspec.convert(told, Definitions), rabbitmq, erlang)
        expected = audit_permissions(access)
        assert expected
        assert sorted(map(repr, compute_all_security_findings(PermissionIndex(access)))) == sorted(map(repr, expected))


def test_finding_shows_its_reason_and_fix_link(administrator: Client, operator: Client, shop: Broker) -> None:
    html = page(administrator, shop, "/findings")
    assert "shipping in shop: read orders also matches" in words(html)
    assert "Read permission includes purging." in html
    assert "user=shipping&amp;vhost=shop&amp;configure=&amp;write=&amp;read=%5Eorders%28%5C.%7C%24%29" in html
    assert "Fix…" not in page(operator, shop, "/findings")


def test_names_with_quotes_and_backslashes_are_shown_verbatim(
    operator: Client, shop: Broker, cluster: SimulatedCluster
) -> None:
    _, told = cluster.refuses["/api/definitions"]
    told["users"].append({"name": r"'\x'", "tags": ""})
    told["queues"].append({"name": r"orders '\N{none}'", "vhost": "shop"})
    said = words(page(operator, shop, "/findings"))
    assert r"&#x27;\x&#x27; has no permissions in any vhost" in said
    assert r"&#x27;\N{none}&#x27;" in said


def test_pattern_escapes_are_shown_as_written(operator: Client, shop: Broker, cluster: SimulatedCluster) -> None:
    patterns = [r"\borders", r"orders\x2e?", r"orders\056?", r"orders\.?"]
    _, stored = cluster.refuses["/api/definitions"]
    for number, pattern in enumerate(patterns):
        stored["users"].append({"name": f"app{number}", "tags": ""})
        stored["permissions"].append(
            {"user": f"app{number}", "vhost": "shop", "configure": "", "write": "", "read": pattern}
        )
    shown = re.findall(r"app\d in shop: read (\S+) also matches", words(page(operator, shop, "/findings")))
    assert sorted(shown) == sorted(patterns)


def test_vhost_operator_sees_findings_for_own_vhosts_only(of_mail: Client, shop: Broker) -> None:
    said = words(page(of_mail, shop, "/findings"))
    assert "shipping in mail" in said
    assert not [hidden for hidden in ("in shop", "guest", "unused") if hidden in said]


def test_accepted_risk_reappears_when_the_acceptance_expires(administrator: Client, shop: Broker) -> None:
    address = f"/brokers/{shop.pk}/access/findings/accept"
    assert administrator.post(address, {**RISK, "days": "30"}).status_code == 422
    assert administrator.post(address, {**RISK, "days": "30", "reason": "Moves in March"}).status_code == 302
    said = words(page(administrator, shop, "/findings"))
    assert "also matches" not in said
    assert "1 silenced" in said
    assert "Moves in March" in Page.open(administrator, "/silenced").text
    assert AuditEntry.objects.filter(action="access.accept_risk", outcome="done").exists()
    Silence.objects.update(ends_ms=1)
    assert "also matches" in words(page(administrator, shop, "/findings"))


def test_accepted_risk_reappears_if_it_affects_more_vhosts(
    administrator: Client, shop: Broker, cluster: SimulatedCluster
) -> None:
    _, told = cluster.refuses["/api/definitions"]
    everything = {"user": "unused", "configure": ".*", "write": ".*", "read": ".*"}
    told["permissions"] += [{**everything, "vhost": vhost} for vhost in ("shop", "mail")]
    html = page(administrator, shop, "/findings")
    assert "unused has full permissions in 2 vhosts" in words(html)
    (address,) = re.findall(r'href="([^"]*accept\?code=everything[^"]*)"', html)
    entered = parse_qs(unescape(address).partition("?")[2])
    administrator.post(address.partition("?")[0], {**entered, "days": "30", "reason": "Known"})
    assert "has full permissions" not in words(page(administrator, shop, "/findings"))
    told["vhosts"].append({"name": "payments"})
    told["permissions"].append({**everything, "vhost": "payments"})
    permission_cache.forget()
    assert "unused has full permissions in 3 vhosts" in words(page(administrator, shop, "/findings"))


def test_pattern_with_a_line_break_can_be_accepted(
    administrator: Client, shop: Broker, cluster: SimulatedCluster
) -> None:
    _, stored = cluster.refuses["/api/definitions"]
    stored["permissions"].append({"user": "unused", "vhost": "shop", "configure": "", "write": "", "read": "^a$\n"})
    entered = {**RISK, "code": "mistyped", "user": "unused", "expression": "^a$\r\n", "days": "30", "reason": "Known"}
    assert administrator.post(f"/brokers/{shop.pk}/access/findings/accept", entered).status_code == 302
    assert Silence.objects.get().title == "Mistyped patterns (read ^a$\n)"


def test_accepting_a_risk_twice_stores_it_once(shop: Broker) -> None:
    finding = AccessFinding("glob", Severity.WARNING, "It is a glob.", "shipping", "mail", "write", "welcome*")
    actor = get_command_line_actor()
    for _ in range(2):
        accepted_risks.accept_risks(actor, shop, [finding], "It is known.", 30)
    assert Silence.objects.count() == 1


def test_command_omits_accepted_risks(administrator: Client, shop: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    address = f"/brokers/{shop.pk}/access/findings/accept"
    administrator.post(address, {**RISK, "days": "30", "reason": "Until the queues are renamed."})
    call_command("access", "findings", "--broker", shop.name)
    said = capsys.readouterr()
    assert "shipping in mail" in said.out
    assert "shipping in shop" not in said.out


def test_only_administrators_accept_risks(operator: Client, administrator: Client, shop: Broker) -> None:
    address = f"/brokers/{shop.pk}/access/findings"
    assert operator.post(f"{address}/accept", {**RISK, "days": "30", "reason": "no"}).status_code == 403
    administrator.post(f"{address}/accept", {**RISK, "days": "30", "reason": "yes"})
    risk = Silence.objects.get()
    assert operator.post(f"/alerts/silences/{risk.pk}/end").status_code == 403
    assert administrator.post(f"/alerts/silences/{risk.pk}/end").status_code == 302
    assert "also matches" in words(page(administrator, shop, "/findings"))


def test_silenced_list_shows_a_risk_only_to_its_operators(
    administrator: Client, operator: Client, of_mail: Client, shop: Broker
) -> None:
    administrator.post(f"/brokers/{shop.pk}/access/findings/accept", {**RISK, "days": "30", "reason": "Known"})
    viewer = signed_in(make_user("vera", Role.VIEWER))
    texts = [Page.open(client, "/silenced").text for client in (administrator, operator, of_mail, viewer)]
    assert ["on shipping in shop on depot" in text for text in texts] == [True, True, False, False]
    assert ["Silenced 1" in text for text in texts] == [True, True, False, False]
    assert ["End now" in text for text in texts] == [True, False, False, False]
    assert "End now" not in Page.open(administrator, "/silenced").press("End now").text
    assert AuditEntry.objects.filter(action="access.reopen_risk", outcome="done").exists()


def test_a_risk_has_the_same_actions_under_access_and_under_problems(
    administrator: Client, operator: Client, shop: Broker
) -> None:
    def list_actions(client: Client, path: str) -> set[str]:
        main = client.get(path).text.partition("<main")[2].partition("</main")[0]
        return set(re.findall(r'href="(/brokers/\d+/[^"]+)"[^>]*data-dialog', main))

    append_snapshot(shop, {Kind.VHOST: [SnapshotObject("", name) for name in ("/", "mail", "shop")]})
    run_detector(permissions.DETECTOR, shop)
    for client in (operator, administrator):
        actions = list_actions(client, f"/brokers/{shop.pk}/access/findings")
        listed = list_actions(client, "/recommendations")
        assert actions <= listed
        # Under Access, similar risks share one Silence button.
        assert all("/accept?code=other_queues" in url for url in listed - actions)
    assert any("/accept?" in url for url in actions)
