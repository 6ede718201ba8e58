"""Every route, asked by people who see another vhost: nothing of this one is told, and nothing in it changes."""

import json
import re
from base64 import b64encode

import pytest
from django.test import Client

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts import tokens
from dashboard.accounts.audit import Actor, Via
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.models import AuditEntry, Grant, Power, Role
from dashboard.accounts.rights import rights_of
from dashboard.acting import operations
from dashboard.gateway.routes import _ROUTES, Needs
from tests.support.builders import make_user
from tests.support.letters import watched

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.timeout(200)]


class Tool:
    """A tool that signs in as a person."""

    def __init__(self, user, row):
        token, _ = tokens.create(user, "tool")
        self.sign_in = "Basic " + b64encode(f"{user.username}:{token}".encode()).decode()
        self.root = f"/rabbitmq/{row.name}/api"

    def call(self, method, address, body=None):
        return Client().generic(
            method, f"{self.root}/{address}", body or "", "application/json", headers={"Authorization": self.sign_in}
        )


@pytest.fixture
def place(any_broker, vhost):
    """A queue `kept` with a message, and a vhost of somebody else."""
    with any_broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.queue_declare("kept", durable=True)
        channel.basic_publish("", "kept", b"x")
        theirs = any_broker.make_vhost()
        yield watched(any_broker), theirs, channel
    any_broker.delete_vhost(theirs)


def addresses(vhost):
    """Yield method, address and right of each route, with names of things that there are."""
    names = {"vhost": vhost, "name": "kept", "source": "amq.topic", "destination": "kept", "user": "guest"}
    names |= {"component": "shovel", "limit": "max-queues", "properties_key": "kept"}
    for route in _ROUTES:
        method, _, address = route.call.partition(" ")
        yield method, re.sub(r"\{(\w+)[^}]*\}", lambda found: names.get(found[1], "rabbit"), address), route.needs


def test_whoever_sees_another_vhost_learns_nothing_and_changes_nothing(any_broker, place, vhost):
    row, theirs, channel = place
    node = any_broker.api("GET", "nodes")[0]["name"]
    user = make_user("ada", (Role.ADMINISTRATOR, row, theirs))
    tool = Tool(user, row)
    for method, address, needs in addresses(vhost):
        answer = tool.call(method, address, json.dumps({"vhost": vhost}))
        if method == "GET":
            assert vhost not in answer.content.decode() or answer.status_code >= 400, address
            # Everyone sees the cluster's name, which may be that of a node.
            shown = re.sub(r'"cluster_name":"[^"]*"', "", answer.content.decode())
            assert node not in shown or address == "cluster-name", address
            assert needs not in {Needs.SEE, Needs.ADMINISTER} or answer.status_code >= 400, address
        else:
            assert answer.status_code in {403, 404}, f"{method} {address}: {answer.content}"
    assert channel.queue_declare("kept", passive=True).method.message_count == 1
    assert [one["name"] for one in tool.call("GET", "vhosts").json()] == [theirs]
    assert tool.call("GET", "queues?page=1&page_size=10").json()["total_count"] == 0


def test_a_viewer_of_the_broker_reads_and_changes_nothing(place, vhost):
    row, _, channel = place
    tool = Tool(make_user("vera", Role.VIEWER), row)
    assert vhost in tool.call("GET", "queues").content.decode()
    for method, address, needs in addresses(vhost):
        if method != "GET" or needs is Needs.ADMINISTER:
            assert tool.call(method, address, "{}").status_code in {403, 404}, f"{method} {address}"
    assert channel.queue_declare("kept", passive=True).method.message_count == 1


def test_a_change_stands_in_the_audit_trail_without_its_password(place, vhost):
    row, _, _ = place
    tool = Tool(make_user("root", Role.ADMINISTRATOR), row)
    assert tool.call("PUT", f"users/{vhost}-ada", '{"password": "s3cret-word", "tags": ""}').status_code == 201
    entry = AuditEntry.objects.get(action="user.set")
    assert (entry.who, entry.outcome, entry.subject) == ("root", "done", f"{vhost}-ada")
    assert "s3cret-word" not in str(entry.intent)
    assert tool.call("DELETE", f"users/{vhost}-ada").status_code == 204


def test_looking_takes_the_power_to_look_and_taking_the_power_to_purge(place, vhost):
    row, _, _ = place
    user = make_user("otto")
    grant = Grant.objects.create(user=user, role=Role.OPERATOR, broker=row, vhost_pattern=vhost)
    tool = Tool(user, row)
    look = '{"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}'
    assert tool.call("POST", f"queues/{vhost}/kept/get", look).status_code == 403
    grant.powers = [Power.LOOK]
    grant.save()
    assert len(tool.call("POST", f"queues/{vhost}/kept/get", look).json()) == 1
    assert tool.call("POST", f"queues/{vhost}/kept/get", look.replace("true", "false")).status_code == 403


def test_a_shovel_takes_the_role_on_the_whole_broker(place, vhost):
    row, _, _ = place
    actor = Actor(rights_of(make_user("ada", (Role.ADMINISTRATOR, row, vhost))), Via.API, "ada")
    given = {"vhost": vhost, "name": "s", "source_queue": "kept", "target_uri": "amqp:///%2F", "target_queue": "x"}
    with pytest.raises(RefusedError, match="administrator"):
        operations.run(actor, row, OPERATIONS["shovel.declare"], given)


def test_the_power_to_purge_alone_shows_no_message(place, vhost):
    row, _, channel = place
    user = make_user("otto")
    Grant.objects.create(user=user, role=Role.OPERATOR, broker=row, may_purge=True)
    take = '{"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}'
    assert Tool(user, row).call("POST", f"queues/{vhost}/kept/get", take).status_code == 403
    assert channel.queue_declare("kept", passive=True).method.message_count == 1


def test_a_grant_that_fits_the_word_detailed_opens_no_other_vhost(place, vhost):
    row, _, _ = place
    answer = Tool(make_user("dev", (Role.VIEWER, row, "d*")), row).call("GET", "queues/detailed")
    assert vhost not in answer.content.decode()
