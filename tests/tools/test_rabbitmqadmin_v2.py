"""Runs rabbitmqadmin v2 through the gateway and directly."""

import re
import shlex
import subprocess
from urllib.parse import urlsplit

import pika
import pytest

from tests.support.waiting import scale_timeout
from tests.tools.comparison import Result
from tests.tools.installs import install_rabbitmqadmin

# The first test compiles the program.
pytestmark = pytest.mark.timeout(1500)

BINDING = "--source shop --destination-type queue --destination orders --routing-key 'order.#'"
DECLARATIONS = (
    "queues declare --name orders --type quorum --durable true",
    "queues declare --name 'mails/é 100%+' --type classic --durable true",
    "streams declare --name events --expiration 1D",
    "exchanges declare --name shop --type topic --durable true",
    f"bindings declare {BINDING}",
    """policies declare --name short --pattern ^mails --apply-to queues --priority 5 --definition '{"max-length":9}'""",
    "users declare --name billing --password secret --tags management",
    "permissions declare --username billing --configure ^billing --read '.*' --write '.*'",
    "user_limits declare --username billing --name max-connections --value 5",
    "vhost_limits declare --name max-queues --value 50",
    "vhosts declare --name billing/eu --description Billing --default-queue-type quorum",
    "federation declare_upstream_for_queues --name local --uri amqp://",
    "publish message --exchange shop --routing-key order.paid --payload first",
    """publish message --routing-key orders --payload zwölf --properties '{"headers":{"tries":2,"tags":["a"]}}'""",
    """publish message --routing-key orders --payload third --properties '{"headers":{}}'""",
)
CHANGES = (
    "publish message --exchange shop --routing-key unroutable --payload lost",
    "get messages --queue orders --count 5 --ack-mode ack_requeue_true",
    "publish message --routing-key 'mails/é 100%+' --payload mail",
    "get messages --queue 'mails/é 100%+' --ack-mode ack_requeue_false",
    "queues purge --name orders",
    """policies patch --name short --definition '{"message-ttl":60000}'""",
    """global_parameters set --name region --value '{"name":"eu"}'""",
    "global_parameters clear --name region",
    "vhosts enable_deletion_protection --name billing/eu",
    "vhosts disable_deletion_protection --name billing/eu",
    "queues rebalance",
    "vhosts delete --name billing/eu",
    "federation delete_upstream --name local",
    "vhost_limits delete --name max-queues",
    "user_limits delete --username billing --name max-connections",
    "permissions delete --username billing",
    "users delete --name billing",
    "policies delete --name short",
    f"bindings delete {BINDING}",
    "exchanges delete --name shop",
    "streams delete --name events",
    "queues delete --name 'mails/é 100%+'",
    "queues delete --name orders",
    "queues delete --name orders --idempotently",
)
VHOST_READS = (
    "queues list",
    "queues list --page 2 --page-size 1",
    "queues show --name orders",
    "streams list",
    "exchanges list",
    "bindings list",
    "policies list",
    "policies list_matching_object --name mails --type queues",
    "operator_policies list",
    "vhosts list",
    "vhost_limits list",
    "connections list",
    "channels list",
    "list consumers",
    "shovels list",
)
BROKER_READS = (
    "show overview",
    "show churn",
    "nodes list",
    "plugins list_all",
    "users list",
    "permissions list",
    "user_limits list",
    "parameters list_all",
    "global_parameters list",
    "federation list_all_upstreams",
    "federation list_all_links",
    "shovels list_all",
    "feature_flags list",
    "deprecated_features list",
    "health_check local_alarms",
    "health_check cluster_wide_alarms",
    "health_check protocol_listener --protocol amqp",
    "definitions export --stdout",
    "definitions export_from_vhost --stdout",
)
FAILURES = (
    "queues show --name missing",
    "queues delete --name missing",
    "queues purge --name missing",
    "get messages --queue missing --ack-mode ack_requeue_true",
    "get messages --queue missing --ack-mode ack_requeue_false --count 5",
    "publish message --exchange missing --routing-key orders --payload lost",
    "users delete --name missing",
    "connections close --name missing",
    "queues declare --name orders --type classic --durable true",
    "exchanges delete --name amq.topic",
    """policies declare --name odd --pattern . --apply-to queues --definition '{"unknown":1}'""",
    """operator_policies declare --name odd --pattern . --apply-to queues --definition '{"unknown":1}'""",
    "health_check protocol_listener --protocol mqtt",
)
FORBIDDEN_TO_VIEWERS = (
    "queues delete --name orders",
    "queues purge --name orders",
    "get messages --queue orders --ack-mode ack_requeue_false",
    "publish message --routing-key orders --payload refused",
    "users declare --name billing --password secret --tags administrator",
)


@pytest.fixture
def call(vhost, tmp_path):
    program = install_rabbitmqadmin()

    def run(login, step):
        url = urlsplit(login.url)
        command = [
            *(program, "--host", url.hostname, "--port", str(url.port), "--path-prefix", url.path),
            *("--username", login.username, "--password", login.password),
            *("--vhost", vhost, "--non-interactive", *shlex.split(step)),
        ]
        # Another HOME keeps the developer's own configuration file out.
        done = subprocess.run(
            command, env={"HOME": tmp_path}, capture_output=True, text=True, timeout=scale_timeout(60), check=False
        )
        output = (done.stdout + done.stderr).replace(login.url, "")
        return Result(done.returncode, re.sub(" +", " ", output))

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


def test_import_restores_an_export(call, comparison, tmp_path):
    comparison.run_directly(DECLARATIONS)
    before = comparison.read_state()
    file = tmp_path / "definitions.json"
    for export, restore in (("export", "import"), ("export_from_vhost", "import_into_vhost")):
        assert call(comparison.gateway, f"definitions {export} --file {file}") == (0, "")
        comparison.run_directly(["exchanges delete --name shop", "policies delete --name short"])
        assert call(comparison.gateway, f"definitions {restore} --file {file}") == (0, "")
        assert comparison.read_state() == before


def test_closed_connection_is_disconnected(call, comparison, amqp, consumer):
    assert call(comparison.gateway, f"connections close --name '{consumer}'").status == 0
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker):
        amqp.sleep(30)


@pytest.mark.usefixtures("consumer")
def test_vhost_viewer_can_only_read_that_vhost(call, comparison, create_login, list_outcomes, vhost):
    comparison.run_directly(DECLARATIONS)
    viewer = create_login("viewer", vhost)
    before = comparison.read_state()
    for step in VHOST_READS:
        status, output = call(viewer, step)
        assert status == 0, (step, output)
        assert "billing/eu" not in output
    # The overview has no node details for such a user, also on the broker.
    limited = comparison.direct._replace(username="billing", password="secret")
    assert call(viewer, "show overview").status == call(limited, "show overview").status
    for step in FORBIDDEN_TO_VIEWERS:
        status, output = call(viewer, step)
        assert status != 0, step
        assert re.search("permission|administrator role", output), output
    assert comparison.read_state() == before
    assert list_outcomes(viewer) == ["refused"] * len(FORBIDDEN_TO_VIEWERS)


def test_wrong_token_fails_like_a_wrong_password(call, comparison):
    expected = call(comparison.direct._replace(password="wrong"), "queues list")
    actual = call(comparison.gateway._replace(password="wrong"), "queues list")
    assert actual.status == expected.status != 0
    assert "use an API token as the password" in actual.output
