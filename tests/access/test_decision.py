"""Permission decisions, compared with those of real brokers."""

import msgspec

from brokers.rabbitmq.permissions.decision import decide_access
from brokers.rabbitmq.permissions.model import Definitions, build_access_index
from brokers.rabbitmq.permissions.question import Question, parse_access_question
from tests.access.permission_oracle import PermissionOracle
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout


def test_access_check_handles_generated_queue_names_and_empty_keys(broker: TestBroker, vhost: str) -> None:
    tried = PermissionOracle(broker.management, broker.amqp, vhost, (broker.username, broker.password), seed=0)
    user = f"{vhost}-rpc"
    tried.users.append(user)
    tried.put(f"users/{user}", {"password": "pw", "tags": ""})
    tried.put(f"permissions/{vhost}/{user}", {"configure": r"^amq\.gen-.{22}$", "write": ".*", "read": ""})
    tried.put(f"topic-permissions/{vhost}/{user}", {"exchange": "amq.topic", "write": "", "read": ""})
    tried.put(f"topic-permissions/{vhost}/{user}", {"exchange": "", "write": "^never$", "read": ""})
    try:
        own = tried.channel(user).queue_declare("", durable=True).method.queue
        found = tried.session.get(f"{broker.management}/api/definitions", timeout=scale_timeout(20)).content
        access = build_access_index(msgspec.json.decode(found, type=Definitions), "", "")
        for fields, allowed in (
            ({"operation": "queue.declare", "queue": ""}, True),
            ({"operation": "queue.declare", "queue": own}, False),
            ({"operation": "exchange.declare", "exchange": "", "passive": True}, False),
            ({"operation": "basic.consume", "queue": "amq.rabbitmq.reply-to"}, True),
            ({"operation": "basic.publish", "exchange": "amq.topic", "routing_key": ""}, True),
            ({"operation": "basic.publish", "exchange": "amq.topic", "routing_key": "a"}, False),
        ):
            question = parse_access_question({"user": user, "vhost": vhost, **fields})
            assert (tried.allows(question), decide_access(access, question).allowed) == (allowed, allowed), fields
    finally:
        tried.end()


@all_cases(
    ("question", "allowed", "why"),
    [
        ({"operation": "basic.publish", "exchange": "orders", "routing_key": "x"}, True, "write '^orders"),
        ({"operation": "basic.publish", "exchange": "amq.rabbitmq.trace"}, False, "internal"),
        ({"operation": "queue.purge", "queue": "payments"}, False, "read"),
        ({"operation": "exchange.delete", "exchange": "amq.topic"}, False, "Nobody can delete"),
        ({"operation": "connect", "vhost": "other"}, False, "no vhost"),
        ({"operation": "connect", "user": "nobody"}, False, "no user"),
        ({"operation": "basic.publish", "exchange": "hidden"}, False, "internal"),
        ({"operation": "queue.declare", "queue": "amq.mine"}, False, "start with amq."),
    ],
)
def test_decision_includes_its_reason(question: dict[str, str], allowed: bool, why: str) -> None:
    row = {"user": "billing", "vhost": "/", "configure": "", "write": "^orders.*$", "read": "^billing"}
    told = {
        "users": [{"name": "billing", "tags": ""}],
        "vhosts": [{"name": "/"}],
        "permissions": [row],
        "exchanges": [{"name": "hidden", "vhost": "/", "internal": True}],
        "queues": [{"name": "amq.mine", "vhost": "/"}],
    }
    found = msgspec.convert(told, Definitions)
    answer = decide_access(
        build_access_index(found, "4.3.6", "29"), parse_access_question({"user": "billing", "vhost": "/", **question})
    )
    assert answer.allowed is allowed
    assert why in " ".join(answer.why)


@all_cases(
    ("versions", "expected"),
    [
        (("3.10.8", "4.1.0", "4.2.5"), {"nothing", "configure", "write", "read"}),
        (("4.2.6", "4.3.0"), {"configure"}),
        (("4.2.7", "4.2.10", "4.3.1", ""), {"configure", "write", "read"}),
    ],
)
def test_passive_declare_depends_on_the_patch_release(versions: tuple[str, ...], expected: set[str]) -> None:
    users = ("nothing", "configure", "write", "read")
    rows = [{"user": user, "vhost": "/", "configure": "", "write": "", "read": "", user: ".*"} for user in users]
    definitions = {"users": [{"name": user} for user in users], "vhosts": [{"name": "/"}], "permissions": rows}
    for version in versions:
        access = build_access_index(msgspec.convert(definitions, Definitions), version)
        questions = [Question(user, "/", "queue.declare", queue="jobs", passive=True) for user in users]
        assert {one.user for one in questions if decide_access(access, one).allowed} == expected, version
