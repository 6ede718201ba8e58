"""An import keeps passwords and dead-letter routes, and checks its arguments first, in every interface."""

import json
from collections.abc import Iterator
from urllib.parse import urlsplit

import pika
import pytest

from brokers.rabbitmq.operations.arguments import ARGUMENTS, describe_invalid_type
from tests.cluster.definitions.conftest import upload
from tests.cluster.definitions.test_api_and_command import command
from tests.operations.losses.conftest import Site
from tests.support.warren.pages import read_html, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
INTERFACES = ["api", "command", "page", "gateway"]


@pytest.fixture(params=INTERFACES)
def run_import(request, site: Site, tmp_path):
    """A function that imports a file without consent, and returns all that the interface printed."""

    def run(file: dict, vhost: str = "") -> str:
        if request.param == "api":
            return json.dumps(site.post(f"definitions/import?vhost={vhost}", file).json(), ensure_ascii=False)
        if request.param == "gateway":
            return site.call_gateway("POST", f"definitions/{vhost}".rstrip("/"), file).content.decode()
        if request.param == "command":
            (tmp_path / "file.json").write_text(json.dumps(file))
            return command("import", "shop", tmp_path / "file.json", *(("--vhost", vhost) if vhost else ()))[1]
        client, url = signed_in(site.user), f"/brokers/{site.broker.pk}/definitions"
        compared = client.post(url, {"vhost": vhost, "file": upload(file)})
        rows = [row for *_, rows in compared.context["sections"] for row in rows if row.first_difference.record]
        if "must be" in read_html(compared) or not rows:
            return read_html(compared)
        fields = {"vhost": vhost, "upload": compared.context["upload"], "import": "1"}
        fields |= {row.checkbox_name: "1" for row in rows}
        answer = client.post(url, fields, follow=True)
        # The page also asks about changes to a user's access, which lose no messages.
        if (prompt := answer.context.get("prompt")) and not prompt.preview.losses:
            answer = client.post(url, {**fields, "confirmation": prompt.token}, follow=True)
        return read_html(answer)

    return run


@pytest.fixture
def user(site: Site) -> Iterator[str]:
    site.rabbit.api("PUT", f"users/{site.vhost}", {"password": "secret", "tags": ""})
    site.put("permissions", site.vhost, dict.fromkeys(("configure", "write", "read"), ".*"))
    yield site.vhost
    site.rabbit.delete_user(site.vhost)


def can_sign_in(site: Site, user: str, password: str) -> bool:
    amqp = urlsplit(site.rabbit.amqp)
    try:
        pika.BlockingConnection(
            pika.URLParameters(f"amqp://{user}:{password}@{amqp.hostname}:{amqp.port}/{site.vhost}")
        ).close()
    except pika.exceptions.ProbableAuthenticationError:
        return False
    return True


def test_importing_a_user_without_a_password_hash_keeps_the_password(site, user, run_import):
    for tag, more in (("billing", {}), ("shipping", {"hashing_algorithm": "rabbit_password_hashing_sha512"})):
        run_import({"users": [{"name": user, "tags": [tag], **more}]})
        assert site.rabbit.api("GET", f"users/{user}")["tags"] == [tag]
        assert can_sign_in(site, user, "secret")


def test_gateway_keeps_a_password_when_only_the_tags_change(site, user):
    assert site.call_gateway("PUT", f"users/{user}", {"tags": "billing"}).status_code == 204
    assert (site.rabbit.api("GET", f"users/{user}")["tags"], can_sign_in(site, user, "secret")) == (["billing"], True)
    assert site.call_gateway("PUT", f"users/{user}", {"tags": "", "password_hash": ""}).status_code == 204
    assert not can_sign_in(site, user, "secret")


def test_import_sets_or_empties_a_password_if_the_file_does(site, user, run_import):
    run_import({"users": [{"name": user, "tags": [], "password": "other"}]})
    assert can_sign_in(site, user, "other")
    run_import({"users": [{"name": user, "tags": [], "password_hash": ""}]})
    assert not can_sign_in(site, user, "other")


def test_argument_of_the_wrong_type_is_named_before_anything_is_applied(site, run_import):
    queues = [{"name": "valid"}, {"name": "orders", "arguments": {"x-message-ttl": "60000"}}]
    output = run_import({"queues": queues, "exchanges": [{"name": "events", "type": "topic"}]}, site.vhost)
    assert "“x-message-ttl” must be a whole number" in output
    assert "orders" in output
    assert site.get("exchanges", "events") is None
    assert site.get("queues", "valid") is None


def test_import_that_removes_a_route_changes_nothing(site, run_import):
    site.add_dead_letter_route()
    policy = {"name": "dlx", "pattern": "^orders$", "definition": {"message-ttl": 3_600_000}}
    output = run_import({"policies": [policy], "queues": [{"name": "new"}]}, site.vhost)
    assert "will lose a dead-letter route" in output
    assert site.get("queues", "new") is None
    site.assert_rejected_message_arrives()


def test_import_that_replaces_a_route_needs_no_consent(site, run_import):
    site.add_dead_letter_route()
    file = {
        "policies": [{"name": "dlx", "pattern": "^orders$", "definition": {"dead-letter-exchange": "failed"}}],
        "exchanges": [{"name": "failed", "type": "fanout", "durable": True, "auto_delete": False, "arguments": {}}],
        "queues": [{"name": "failures", "durable": True, "auto_delete": False, "arguments": {}}],
        "bindings": [
            {
                "source": "failed",
                "destination": "failures",
                "destination_type": "queue",
                "routing_key": "",
                "arguments": {},
            }
        ],
    }
    run_import(file, site.vhost)
    site.assert_rejected_message_arrives(target="failures")


def test_rabbitmq_also_rejects_the_types_that_warren_rejects(site):
    accepted = []
    for number, argument in enumerate(ARGUMENTS):
        for value in ("10", 10, 1.5, True, "true"):
            arguments = {"x-queue-type": argument.types[0], "x-dead-letter-exchange": "dlx", argument.name: value}
            if argument.types == ("stream",):
                del arguments["x-dead-letter-exchange"]
            if describe_invalid_type(arguments, "x-"):
                name = f"q{number}-{type(value).__name__}-{value}"
                file = {"queues": [{"name": name, "durable": True, "auto_delete": False, "arguments": arguments}]}
                site.rabbit.api("POST", f"definitions/{site.vhost}", file, expect=(400, 500))
                if site.get("queues", name) is not None:
                    accepted.append((argument.name, value))
    # RabbitMQ accepts any delivery limit, although only a number has an effect.
    assert {name for name, _ in accepted} <= {"x-delivery-limit"}
