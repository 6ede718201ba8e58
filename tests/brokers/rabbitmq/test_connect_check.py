"""Tests for each step of *Test connection*, on real brokers and on misbehaving servers."""

from collections.abc import Callable

import pytest

from brokers.rabbitmq.connect import check
from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import build_grant_command
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.simulated import misbehaving as server
from tests.support.simulated.misbehaving import Behaviour, MisbehavingServer, misbehaving_server, route_by_path

ORDER = ["DNS", "TCP", "TLS", "Sign-in", "Permissions", "Plugins", "Prometheus", "AMQP"]
NODE = "rabbit@one"
IDENTITY = f'rabbitmq_identity_info{{rabbitmq_node="{NODE}",rabbitmq_cluster="c"}} 1\n'
OVERVIEW = {"rabbitmq_version": "4.3.6", "management_version": "4.3.6", "node": NODE, "rates_mode": "basic"}


def steps(endpoint: Endpoint, **options: float) -> dict[str, ConnectionCheck]:
    return {step.name: step for step in check.run_connection_test(endpoint, **options)}


def build_fake_broker() -> tuple[Behaviour, Callable[[MisbehavingServer], None]]:
    """Return the behavior of a single-node broker, and a callback that registers the server's port."""
    listed: list[object] = []
    paths = {
        "/api/whoami": server.respond_with({"name": "watch", "tags": ["monitoring"]}),
        "/api/vhosts": server.respond_with([{"name": "/"}]),
        "/api/policies/%2F": server.respond_with([]),
        "/api/nodes": server.respond_with(
            [{"name": NODE, "running": True, "enabled_plugins": ["rabbitmq_prometheus"]}]
        ),
        "/api/feature-flags": server.respond_with([]),
        "/metrics/detailed": server.respond_with(IDENTITY, content_type="text/plain"),
    }

    def overview(talk: server.ServerConnection, request: server.Request) -> None:
        server.respond_with({**OVERVIEW, "listeners": listed})(talk, request)

    def listening(at: MisbehavingServer) -> None:
        listed.append({"node": NODE, "protocol": "http/prometheus", "ip_address": "::", "port": at.port})

    return route_by_path({**paths, "/api/overview": overview}), listening


def run_check(
    behaviour: Behaviour, listening: Callable[[MisbehavingServer], None] = lambda _: None
) -> dict[str, ConnectionCheck]:
    with misbehaving_server(behaviour) as up:
        listening(up)
        return steps(Endpoint(up.url, username="watch", password="kept-to-itself"))


def run_check_with_override(path: str, behaviour: Behaviour) -> dict[str, ConnectionCheck]:
    """Test the connection to a server that behaves correctly except on one path."""
    well, listening = build_fake_broker()

    def behave(talk: server.ServerConnection, request: server.Request) -> None:
        (behaviour if request.path.partition("?")[0] == path else well)(talk, request)

    return run_check(behave, listening)


def test_all_steps_run_against_a_real_broker(broker: TestBroker, watcher: tuple[str, str], vhost: str) -> None:
    found = steps(Endpoint(broker.management, username=watcher[0], password=watcher[1]))
    node = broker.nodes[0]["name"]
    assert list(found) == [*ORDER[:-2], f"Prometheus of {node}", "AMQP", "Features"]
    assert {name for name, step in found.items() if step.verdict is not CheckStatus.OK} <= {"Permissions", "Features"}
    assert f"RabbitMQ {broker.version}." in found["Plugins"].detail
    assert "Responding at http://127.0.0.1:" in found[f"Prometheus of {node}"].detail
    # The broker also has other tests' vhosts. The monitoring user can access only `/` and this one.
    assert vhost not in found["Permissions"].detail
    assert build_grant_command(vhost, watcher[0]) not in found["Permissions"].commands


def test_check_explains_how_to_grant_access_to_vhosts(broker: TestBroker) -> None:
    closed = broker.make_vhost("closed it's")
    name, password = broker.make_monitoring_user("/")
    try:
        found = steps(Endpoint(broker.management, username=name, password=password))["Permissions"]
    finally:
        broker.delete_user(name)
        broker.delete_vhost(closed)
    assert found.verdict is CheckStatus.WARNING
    command = f"rabbitmqctl set_permissions -p '{closed}' {name} '' '' ''".replace("it's", "it'\"'\"'s")
    assert command in found.commands
    assert not any(" -p / " in one for one in found.commands)


@pytest.mark.parametrize(
    ("tags", "step", "words"),
    [
        ("", "Sign-in", "has no tag that allows access to the management API"),
        ("management", "Permissions", "lacks the monitoring tag"),
    ],
)
def test_reports_the_missing_user_tag(broker: TestBroker, tags: str, step: str, words: str) -> None:
    name, password = broker.make_monitoring_user()
    try:
        broker.api("PUT", f"users/{name}", {"password": password, "tags": tags})
        found = steps(Endpoint(broker.management, username=name, password=password))
    finally:
        broker.delete_user(name)
    assert found[step].verdict is CheckStatus.CRITICAL
    assert words in found[step].detail
    assert f"rabbitmqctl set_user_tags {name} " in f"{found[step].remedy}{found[step].commands}"
    if step == "Permissions":
        assert found["Plugins"].verdict is CheckStatus.OK
        assert "with the monitoring tag" in found["Prometheus"].detail


def test_reports_a_wrong_password(broker: TestBroker) -> None:
    found = steps(Endpoint(broker.management, username=broker.username, password="wrong"))
    assert found["Sign-in"].verdict is CheckStatus.CRITICAL
    assert "does not accept the credentials" in found["Sign-in"].detail
    assert [found[name].verdict for name in ORDER[4:]] == [CheckStatus.IDLE] * 4


def test_healthy_broker_has_no_problems() -> None:
    well, listening = build_fake_broker()
    found = run_check(well, listening)
    assert {name for name, step in found.items() if step.verdict is not CheckStatus.OK} == {"AMQP", "Features"}
    assert found["AMQP"].verdict is CheckStatus.IDLE
    assert "is not listening for AMQP connections. Monitoring works without AMQP." in found["AMQP"].detail
    assert found["Permissions"].detail == "watch has the monitoring tag and can access the only vhost."


@all_cases(
    ("path", "behaviour", "step", "verdict", "words"),
    [
        ("/api/whoami", server.respond_with("<html>", 200), "Sign-in", CheckStatus.CRITICAL, "an HTML page"),
        (
            "/api/whoami",
            server.respond_with("", 404),
            "Sign-in",
            CheckStatus.CRITICAL,
            f"is the Prometheus port of {NODE}",
        ),
        (
            "/api/whoami",
            server.respond_with("", 302, Location="http://x/"),
            "Sign-in",
            CheckStatus.CRITICAL,
            "redirects to",
        ),
        ("/api/vhosts", server.respond_with([]), "Permissions", CheckStatus.OK, "has no vhost"),
        # Vhosts with these names can't be queried, but the others are still tested.
        (
            "/api/vhosts",
            server.respond_with([{"name": name} for name in ("/", ".", "..")]),
            "Permissions",
            CheckStatus.OK,
            "every tested vhost (1 of 3)",
        ),
        (
            "/api/overview",
            server.respond_with({**OVERVIEW, "rates_mode": "none"}),
            "Plugins",
            CheckStatus.WARNING,
            "rates are disabled",
        ),
        (
            "/api/overview",
            server.respond_with({**OVERVIEW, "disable_stats": True}),
            "Plugins",
            CheckStatus.WARNING,
            "statistics are disabled",
        ),
        (
            "/api/overview",
            server.respond_with({**OVERVIEW, "rabbitmq_version": "3.8.1"}),
            "Plugins",
            CheckStatus.WARNING,
            "older than 3.10",
        ),
        (
            "/api/overview",
            server.respond_with({"lavinmq_version": "2.0"}),
            "Plugins",
            CheckStatus.WARNING,
            "LavinMQ implements only part of the RabbitMQ API",
        ),
        (
            "/api/nodes",
            server.respond_with([{"name": NODE, "running": True, "enabled_plugins": []}]),
            "Plugins",
            CheckStatus.WARNING,
            f"rabbitmq_prometheus plugin is disabled on {NODE}",
        ),
        ("/api/nodes", server.respond_with({}, 401), "Plugins", CheckStatus.OK, "(RabbitMQ 4.3.6)."),
        ("/api/overview", server.respond_with(OVERVIEW), "Prometheus", CheckStatus.WARNING, "No node has a Prometheus"),
        (
            "/metrics/detailed",
            server.respond_with("no", 404),
            f"Prometheus of {NODE}",
            CheckStatus.WARNING,
            "there is no Prometheus endpoint",
        ),
        (
            "/metrics/detailed",
            server.respond_with("<html>", content_type="text/html"),
            f"Prometheus of {NODE}",
            CheckStatus.WARNING,
            "an HTML page",
        ),
        (
            "/metrics/detailed",
            server.respond_with("go_threads 7\n", content_type="text/plain"),
            f"Prometheus of {NODE}",
            CheckStatus.WARNING,
            "name no RabbitMQ node",
        ),
        (
            "/metrics/detailed",
            server.respond_with(IDENTITY[:-9], content_type="text/plain"),
            f"Prometheus of {NODE}",
            CheckStatus.WARNING,
            "was cut off",
        ),
    ],
)
def test_each_step_reports_the_expected_result(
    path: str, behaviour: Behaviour, step: str, verdict: CheckStatus, words: str
) -> None:
    found = run_check_with_override(path, behaviour)
    assert (found[step].verdict, words in found[step].detail) == (verdict, True), found[step]
    if verdict is CheckStatus.CRITICAL:
        assert found[step].remedy


def test_warns_if_prometheus_belongs_to_another_broker() -> None:
    other = IDENTITY.replace(NODE, "rabbit@two")
    found = run_check_with_override("/metrics/detailed", server.respond_with(other, content_type="text/plain"))
    step = found[f"Prometheus of {NODE}"]
    assert (step.verdict, "another broker (node “rabbit@two”" in step.detail) == (CheckStatus.WARNING, True)


@pytest.mark.slow
@pytest.mark.parametrize("silent", ["/api/whoami", "/api/vhosts", "/api/policies/%2F", "/api/overview", "/api/nodes"])
@pytest.mark.parametrize("how", [server.never_respond, server.drip_body])
def test_check_times_out_on_a_slow_server(monkeypatch: pytest.MonkeyPatch, silent: str, how: Behaviour) -> None:
    monkeypatch.setattr(check, "_CALL_S", 1.0)
    well, listening = build_fake_broker()

    def behave(talk: server.ServerConnection, request: server.Request) -> None:
        (how if request.path.partition("?")[0] == silent else well)(talk, request)

    with misbehaving_server(behave) as up:
        listening(up)
        found = steps(Endpoint(up.url, username="watch", password="x"), total_s=30.0)
        # The check gave up long before the server's one-minute delay ended.
        assert not up.closing.is_set()
    slow = [step for step in found.values() if step.verdict is CheckStatus.CRITICAL]
    assert len(slow) == 1
    assert "did not finish responding within" in slow[0].detail


def test_remaining_steps_are_skipped_after_total_timeout(clock) -> None:
    with misbehaving_server(server.never_respond) as up:
        run = check.run_connection_test(Endpoint(up.url), total_s=1.5)
        first = next(run)
        clock.advance(1.5)
        rest = list(run)
    assert first.verdict is CheckStatus.OK
    assert [step.verdict for step in rest] == [CheckStatus.CRITICAL, *[CheckStatus.IDLE] * 6]
    assert "within 1.5 s" in rest[0].detail


def test_warns_about_unencrypted_credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("brokers.rabbitmq.connect.verdicts.is_loopback", lambda _: False)
    well, listening = build_fake_broker()
    found = run_check(well, listening)
    assert found["TLS"].verdict is CheckStatus.WARNING
    assert "unencrypted" in found["TLS"].detail


@pytest.mark.slow
def test_no_step_reveals_the_password() -> None:
    for path in ("/api/whoami", "/api/vhosts", "/api/overview", "/metrics/detailed"):
        for behaviour in (server.respond_with("<html>"), server.reset_connection, server.respond_with("", 500)):
            assert "kept-to-itself" not in repr(run_check_with_override(path, behaviour))
