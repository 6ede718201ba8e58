"""`allow_policy` has the same default and meaning in every interface that peeks at a queue."""

import json
from dataclasses import dataclass
from typing import Any, NamedTuple

import pytest
from django.core.management import CommandError, call_command

from brokers.messages.reading.queues import requeue_rules
from brokers.messages.reading.queues.planning import CrashProtection
from brokers.messages.reading.read_decision import decide_read, is_raised_limit_allowed
from dashboard.accounts import tokens
from dashboard.accounts.models import AuditEntry
from tests.integrations.cli.test_remote import warren  # noqa: F401 - a fixture
from tests.integrations.gateway.test_permissions import GatewayClient
from tests.integrations.mcp.test_read_tools import Assistant
from tests.messages.reading.conftest import COUNT, Incident
from tests.support.messages.archive import get_visible_rows
from tests.support.messages.scans import run_scan_jobs

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

INTERFACES = ("api", "scan", "local_peek", "local_export", "remote_peek", "mcp", "gateway")
FLAGS = {None: (), True: ("--allow-policy",), False: ("--no-allow-policy",)}


class Read(NamedTuple):
    count: int
    output: str


@dataclass
class Interfaces:
    """Reads the dead-letter queue through each interface. None omits the option."""

    incident: Incident
    run_remotely: Any
    capsys: pytest.CaptureFixture[str]
    expects_refusal: bool = False

    def read(self, interface: str, allow_policy: bool | None = None) -> Read:
        self.incident.wait_until_ready("dead")
        return getattr(self, interface)(allow_policy)

    def api(self, allow_policy: bool | None) -> Read:
        response = self.incident.client.get(f"{self.incident.api_url}/messages", _build_fields(allow_policy))
        return Read(len(response.json().get("messages", ())), response.text)

    def scan(self, allow_policy: bool | None) -> Read:
        response = self.incident.post(f"{self.incident.api_url}/scan", **_build_fields(allow_policy))
        if response.status_code != 202:
            return Read(0, response.text)
        run_scan_jobs()
        return Read(self.incident.count_scanned("dead"), response.text)

    def local_peek(self, allow_policy: bool | None) -> Read:
        return self._run_locally(self._build_arguments("peek", allow_policy))

    def local_export(self, allow_policy: bool | None) -> Read:
        return self._run_locally(self._build_arguments("export", allow_policy))

    def remote_peek(self, allow_policy: bool | None) -> Read:
        _, output, error = self.run_remotely(*self._build_arguments("peek", allow_policy))
        return Read(len(output.splitlines()), error)

    def mcp(self, allow_policy: bool | None, *, may_act: bool = True) -> Read:
        name = f"assistant {self.incident.admin.api_tokens.count()}"
        assistant = Assistant(tokens.create_token(self.incident.admin, name, assistants_act=may_act)[0])
        place = {"broker": "shop", "vhost": self.incident.vhost, "queue": "dead"}
        call = assistant.refusal if self.expects_refusal else assistant.ask
        text = call("failed_messages", **place, **_build_fields(allow_policy))
        return Read(COUNT if f"Messages read: {COUNT}." in text else 0, text)

    def gateway(self, allow_policy: bool | str | None) -> Read:
        body = {"ackmode": "ack_requeue_true", "encoding": "auto", **_build_fields(allow_policy)}
        client = GatewayClient(self.incident.admin, self.incident.broker)
        response = client.call("POST", f"queues/{self.incident.vhost}/dead/get", json.dumps(body))
        if response.status_code != 200:
            return Read(0, response.json()["reason"])
        return Read(len(response.json()), response.headers.get("Warren-Warning", ""))

    def _build_arguments(self, verb: str, allow_policy: bool | None) -> tuple[str, ...]:
        return ("messages", verb, "shop", self.incident.vhost, "dead", "--count", str(COUNT), *FLAGS[allow_policy])

    def _run_locally(self, arguments: tuple[str, ...]) -> Read:
        status = 0
        try:
            call_command(*arguments)
        except CommandError as error:
            return Read(0, str(error))
        except SystemExit as end:
            status = end.code
        assert bool(status) == get_visible_rows().exists()
        output, error = self.capsys.readouterr()
        return Read(len(output.splitlines()), error)


def _build_fields(allow_policy: bool | str | None) -> dict[str, Any]:
    if allow_policy is None:
        return {"count": COUNT}
    return {"count": COUNT, "allow_policy": allow_policy}


@pytest.fixture
def interfaces(incident, warren, capsys):  # noqa: F811
    if incident.server.release < (4, 3):
        pytest.skip("Messages can arrive over the delivery limit only on 4.3 and later.")
    return Interfaces(incident, warren, capsys)


@pytest.fixture
def untested(incident, interfaces, monkeypatch):
    monkeypatch.delitem(requeue_rules._MEASURED, incident.server.release[:2])


def assert_nothing_changed(incident):
    assert list(incident.fetch_policies()) == ["defaults"]
    assert not get_visible_rows().exists()
    incident.assert_intact("dead")


def assert_refused(read, interface):
    option = "--allow-policy" if interface.startswith(("local", "remote")) else "allow_policy"
    assert (read.count, option in read.output) == (0, True), (interface, read.output)


@pytest.mark.parametrize(("version", "default"), [("4.3.1", True), ("99.0.0", False), ("", False)])
def test_only_the_default_depends_on_the_version(version, default):
    allowed = [is_raised_limit_allowed(version, allow_policy=option) for option in (None, True, False)]
    assert allowed == [default, True, False]


def test_no_option_reads_every_message_and_changes_nothing(incident, interfaces):
    for interface in INTERFACES:
        read = interfaces.read(interface)
        assert read.count == COUNT, (interface, read.output)
        assert list(incident.fetch_policies()) == ["defaults"], interface
    assert interfaces.mcp(None, may_act=False).count == COUNT
    peeks = AuditEntry.objects.filter(action__in=("letters.look", "letters.export"))
    assert list(peeks.values_list("outcome", "detail")) == [("done", f"Read {COUNT} messages.")] * 7
    assert_nothing_changed(incident)


def test_opting_out_reads_nothing(incident, interfaces):
    interfaces.expects_refusal = True
    for interface in INTERFACES:
        assert_refused(interfaces.read(interface, allow_policy=False), interface)
    assert_refused(interfaces.gateway("false"), "gateway")
    assert_nothing_changed(incident)


def test_opting_out_of_a_long_read_sets_no_policy(incident, interfaces):
    incident.publish("work", 200)
    incident.wait_until_ready("work")
    place = (incident.broker, incident.vhost, "work", 200)
    assert decide_read(*place, allow_policy=None).plan.guard is CrashProtection.RAISED_LIMIT
    assert decide_read(*place, allow_policy=False).plan.guard is CrashProtection.ONE_AT_A_TIME


@pytest.mark.usefixtures("untested")
def test_no_option_reads_nothing_on_an_untested_version(incident, interfaces):
    interfaces.expects_refusal = True
    for interface in INTERFACES:
        read = interfaces.read(interface)
        assert_refused(read, interface)
        assert "to the archive" in read.output, interface
    # A generated client sends the field's default.
    assert incident.post(f"{incident.api_url}/scan", allow_policy=None).status_code == 422
    assert "this token may only read" in interfaces.mcp(allow_policy=True, may_act=False).output
    assert_nothing_changed(incident)


@pytest.mark.usefixtures("untested")
@pytest.mark.parametrize("interface", INTERFACES)
def test_opting_in_archives_the_messages_on_an_untested_version(incident, interfaces, interface):
    read = interfaces.read(interface, allow_policy=True)
    assert get_visible_rows().count() == COUNT, read.output
    assert incident.count("dead") == (0, 0)
    assert list(incident.fetch_policies()) == ["defaults"]
    if interface != "scan":
        assert (read.count, "archive" in read.output.lower()) == (COUNT, True)
