"""Runs RabbitMQ's Java HTTP client (Hop) through the gateway and directly. Each step is a call on its `Client`."""

import json
import subprocess
from pathlib import Path

import pika
import pytest

from tests.support.waiting import scale_timeout
from tests.tools.comparison import Result
from tests.tools.installs import HTTP_CLIENT, install_java_library

MESSAGE = 'new OutboundMessage().payload("zwölf")'
DECLARATIONS = (
    'declareQueue(vhost, "orders", new QueueInfo(true, false, false))',
    'declareQueue(vhost, "mails/é 100%+", new QueueInfo(true, false, false, Map.of("x-queue-type", "classic")))',
    'declareExchange(vhost, "shop", new ExchangeInfo("topic", true, false))',
    'bindQueue(vhost, "orders", "shop", "order.#")',
    'bindExchange(vhost, "shop", "amq.topic", "shop")',
    'declarePolicy(vhost, "short", new PolicyInfo("^mails", 5, "queues", Map.of("max-length", 9)))',
    'createUser("billing", "secret".toCharArray(), List.of("management"))',
    'updatePermissions(vhost, "billing", UserPermissions.FULL)',
    'updateTopicPermissions(vhost, "billing", new TopicPermissions("shop", ".*", "^order"))',
    'limitUserMaxChannels("billing", 5)',
    "limitMaxNumberOfQueues(vhost, 50)",
    'createVhost("billing/eu", "Billing", "finance")',
    f'publish(vhost, "shop", "order.paid", {MESSAGE})',
    f'publish(vhost, "shop", "order.paid", {MESSAGE}.properties(Map.of("headers", Map.of("trace", Map.of()))))',
    'publish(vhost, "amq.default", "mails/é 100%+", new OutboundMessage().payload("/wAB").base64Encoded())',
)
CHANGES = (
    f'publish(vhost, "shop", "unroutable", {MESSAGE})',
    'get(vhost, "orders", 5, GetAckMode.NACK_REQUEUE_TRUE, GetEncoding.AUTO)',
    'get(vhost, "mails/é 100%+", 1, GetAckMode.REJECT_REQUEUE_TRUE, GetEncoding.BASE64, 2)',
    'get(vhost, "mails/é 100%+", 5, GetAckMode.ACK_REQUEUE_FALSE, GetEncoding.AUTO)',
    'get(vhost, "mails/é 100%+")',
    'purgeQueue(vhost, "orders")',
    'updateUser("billing", "changed".toCharArray(), List.of("monitoring"))',
    'setGlobalParameter("region", Map.of("name", "eu"))',
    'deleteGlobalParameter("region")',
    'enableVhostDeletionProtection("billing/eu")',
    'disableVhostDeletionProtection("billing/eu")',
    'deleteVhost("billing/eu")',
    "clearMaxQueuesLimit(vhost)",
    'clearTopicPermissions(vhost, "billing")',
    'clearPermissions(vhost, "billing")',
    'deleteUsers(List.of("billing"))',
    'deletePolicy(vhost, "short")',
    'unbindExchange(vhost, "shop", "amq.topic", "shop")',
    'unbindQueue(vhost, "orders", "shop", "order.#")',
    'deleteExchange(vhost, "shop")',
    'deleteQueue(vhost, "mails/é 100%+", new DeleteQueueParameters(true, true))',
    'deleteQueue(vhost, "orders")',
    # The client ignores a 404 for a delete, and returns null for a read.
    'deleteQueue(vhost, "missing")',
)
VHOST_READS = (
    "getOverview()",
    "getClusterName()",
    "alivenessTest(vhost)",
    "getVhosts()",
    "getVhost(vhost)",
    "getVhostLimits(vhost)",
    "getQueues()",
    "getQueues(vhost)",
    'getQueues(new QueryParameters().name("^(ord|mail)", true).pagination().pageSize(1).query())',
    'getQueue(vhost, "mails/é 100%+")',
    'getQueue(vhost, "missing")',
    'getQueues("missing")',
    "getExchanges()",
    'getExchange(vhost, "shop")',
    "getBindings()",
    'getBindingsBySource(vhost, "")',
    'getQueueBindingsBetween(vhost, "shop", "orders")',
    "getPolicies()",
    "getOperatorPolicies(vhost)",
    "getConnections()",
    "getChannels()",
    "getConsumers()",
    "getShovelsStatus(vhost)",
)
BROKER_READS = (
    "getNodes()",
    "getUsers()",
    'getUser("missing")',
    "getPermissions()",
    'getTopicPermissionsOf("billing")',
    'getUserLimits("billing")',
    "getDefinitions()",
    "getFeatureFlags()",
    "getGlobalParameters()",
    "getUpstreams()",
    "getExtensions()",
    "healthCheckClusterAlarms()",
    "healthCheckVirtualHosts()",
    "whoAmI().getTags()",
)
FAILURES = (
    'declareQueue("missing", "orders", new QueueInfo(true, false, false))',
    'declareExchange(vhost, "shop", new ExchangeInfo("fanout", true, false))',
    'declarePolicy(vhost, "odd", new PolicyInfo(".", 5, "queues", Map.of("unknown", 1)))',
    'bindQueue(vhost, "missing", "shop", "key")',
    'deleteQueue(vhost, "mails/é 100%+", new DeleteQueueParameters(true, false))',
    'deleteExchange(vhost, "amq.topic")',
    'get(vhost, "missing")',
    f'publish(vhost, "missing", "orders", {MESSAGE})',
    'healthCheckProtocolListener("mqtt")',
)
FORBIDDEN_TO_VIEWERS = (
    'deleteQueue(vhost, "orders")',
    'purgeQueue(vhost, "orders")',
    'get(vhost, "orders")',
    f'publish(vhost, "shop", "order.paid", {MESSAGE})',
    "getDefinitions()",
)
CLOSE = 'closeConnection(client.getConsumers(vhost).get(0).getChannelDetails().getConnectionName(), "Maintenance")'
STEPS = (*DECLARATIONS, *CHANGES, *VHOST_READS, *BROKER_READS, *FAILURES, *FORBIDDEN_TO_VIEWERS, CLOSE)


@pytest.fixture(scope="module")
def java(tmp_path_factory):
    """A running Java program that contains all steps."""
    template = Path(__file__).with_name("HttpClientCalls.java")
    cases = "\n".join(f"case {number} -> run(() -> client.{step});" for number, step in enumerate(STEPS))
    source = tmp_path_factory.mktemp("java") / template.name
    source.write_text(template.read_text().replace("// STEPS", cases), encoding="utf-8")
    command = [*install_java_library("http-client", HTTP_CLIENT), "-Dfile.encoding=UTF-8", source]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as process:
        yield process


@pytest.fixture
def call(java, vhost):
    def run(login, step):
        print(json.dumps([*login, vhost, STEPS.index(step)]), file=java.stdin, flush=True)
        return Result(*json.loads(java.stdout.readline()))

    return run


def test_changes_match_the_broker_and_are_audited(comparison, list_outcomes):
    comparison.check_changes(DECLARATIONS + CHANGES)
    assert len(list_outcomes(comparison.gateway)) >= len(DECLARATIONS + CHANGES)


@pytest.mark.usefixtures("consumer")
def test_reads_match_the_broker(comparison):
    comparison.run_directly(DECLARATIONS)
    comparison.check_reads(VHOST_READS + BROKER_READS)


def test_errors_match_the_broker(comparison):
    comparison.run_directly(DECLARATIONS)
    comparison.check_failures(FAILURES)


@pytest.mark.usefixtures("consumer")
def test_closed_connection_gets_the_reason(call, comparison, amqp):
    assert call(comparison.gateway, CLOSE) == (0, None)
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="Maintenance"):
        amqp.sleep(30)


@pytest.mark.usefixtures("consumer")
def test_vhost_viewer_can_only_read_that_vhost(call, comparison, create_login, vhost):
    comparison.run_directly(DECLARATIONS)
    viewer = create_login("viewer", vhost)
    before = comparison.read_state()
    for step in VHOST_READS:
        status, output = call(viewer, step)
        assert status == 0, (step, output)
        assert "billing/eu" not in str(output)
    assert {queue["name"] for queue in call(viewer, "getQueues()").output} == {"idle", "orders", "mails/é 100%+"}
    for step in FORBIDDEN_TO_VIEWERS:
        assert call(viewer, step).status == 403, step
    assert comparison.read_state() == before


def test_wrong_token_fails_like_a_wrong_password(call, comparison):
    for login in (comparison.direct, comparison.gateway):
        assert call(login._replace(password="wrong"), "getQueues()").status == 401


def test_jdk_client_that_offers_http2_keeps_its_request_body(create_login, any_broker, vhost):
    login, path = create_login("administrator"), f"exchanges/{vhost}/shop"
    source = Path(__file__).with_name("DeclareExchange.java")
    command = [*install_java_library("http-client", HTTP_CLIENT), source, f"{login.url}/{path}", login.password]
    status = subprocess.check_output(command, text=True, timeout=scale_timeout(120))
    assert (status, any_broker.api("GET", path)["type"]) == ("201", "topic")
