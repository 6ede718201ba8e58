"""Which queues are temporary, and which family they belong to."""

import re

from hypothesis import given
from hypothesis import strategies as st

from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.polling.definitions.object_details import find_temporary_queues
from brokers.rabbitmq.libraries.generated_names import build_family_regex, get_family, vary_generated_name
from brokers.rabbitmq.management.structs import Policy, Queue
from tests.support.cases import all_cases

UUID = "0b9f1c52-7a51-4c0e-9d0b-5e3f8a6c2d14"
EXCLUSIVE = {"exclusive": True}
AUTO_DELETE = {"auto_delete": True}
EXPIRES = {"arguments": {"x-expires": 60_000}}
EXPIRES_IN_A_DAY = {"arguments": {"x-expires": 86_400_000}}
POLICIES = [
    Policy(vhost="/", name=name, pattern=pattern, definition={"expires": 1_800_000})
    for name, pattern in (("all", ".*"), ("almost all", r"^(?!amq\.)"), ("caches", r"^cache\."))
]


def is_temporary(name, settings):
    queue = Queue(**{"vhost": "/", "name": name, "type": "classic", "durable": True, **settings})
    return bool(find_temporary_queues(BrokerDefinitions(queues=[queue], policies=POLICIES)))


@all_cases(
    ("name", "settings", "family"),
    [
        ("amq.gen-JzTY20BRgKO-HjmUJj0wLg", {}, "amq.gen-*"),
        (f"celeryev.{UUID}", AUTO_DELETE, "celeryev.*"),
        ("celery@alpha.celery.pidbox", EXPIRES, "celery@*.celery.pidbox"),
        (f"{UUID}.reply.celery.pidbox", AUTO_DELETE, "*.reply.celery.pidbox"),
        ("spring.gen-MRBv9sqISkuCiPfOYfpo4g", EXCLUSIVE, "spring.gen-*"),
        ("orders.anonymous.MRBv9sqISkuCiPfOYfpo4g", EXCLUSIVE, "orders.anonymous.*"),
        ("web01_Api_bus_kd4oyyfxjyyfyq3jbdp8tsn3rj", EXPIRES, "*_bus_*"),
        ("mqtt-subscription-meterqos1", EXPIRES, "mqtt-subscription-*"),
        ("stomp-subscription-MRBv9sqISkuCiPfOYfpo4g", AUTO_DELETE, "stomp-subscription-*"),
        (f"reply_{UUID.replace('-', '')}", {"policy": "all"}, "reply_*"),
        ("cache.web-7d9f8c6b5d-xkqzp", EXPIRES, "cache.web-*"),
        ("cache.web-7d9f8c6b5d-24567", {"policy": "all"}, "cache.web-*"),
        ("cache.agent-xkqzp", EXPIRES, "cache.agent-*"),
        ("cache.3f2a9c0d4b5e", {"policy": "caches"}, "cache.*"),
        ("reply.V1StGXR8_Z5jdHi6B-myT", EXPIRES, "reply.*"),
        ("cache.report-29979010-xkqzp", EXPIRES_IN_A_DAY, "cache.report-*-*"),
        ("reply.4711", EXCLUSIVE, "reply.*"),
        ("lock", EXCLUSIVE, "lock"),
    ],
)
def test_client_queues_are_temporary(name, settings, family):
    assert is_temporary(name, settings)
    assert get_family(name) == family
    assert re.fullmatch(build_family_regex(name) or name, vary_generated_name(name))


@all_cases(
    ("name", "settings"),
    [
        ("orders", {"policy": "all"}),
        ("orders", {"durable": False}),
        ("billing-pgsql", EXPIRES_IN_A_DAY),
        ("orders-crmv2", EXPIRES_IN_A_DAY),
        ("invoices-xmlv2", EXPIRES_IN_A_DAY),
        ("s3ToEc2SyncV2", EXPIRES_IN_A_DAY),
        ("billing-pgsql", {"durable": False, "policy": "all"}),
        ("orders.1", EXPIRES),
        ("orders.20261231", EXPIRES),
        ("orders-24567", EXPIRES),
        ("webhooks-https", EXPIRES),
        ("SendOrderPaidMailToUs", EXPIRES),
        ("cache.invalidations", {"policy": "caches"}),
        (f"tenant-{UUID}", {}),
        (f"tenant-{UUID}", {"policy": "all"}),
        (f"tenant-{UUID}", {"policy": "almost all"}),
        (f"tenant-{UUID}", {"arguments": {"x-expires": 7 * 86_400_000}}),
        ("jobs.web-7d9f8c6b5d-xkqzp", {}),
        ("stomp-subscription-MRBv9sqISkuCiPfOYfpo4g", {}),
    ],
)
def test_work_queues_are_lasting(name, settings):
    assert not is_temporary(name, settings)


@given(
    st.lists(
        st.text(max_size=4) | st.text("bxK27-_.", max_size=22) | st.sampled_from([UUID, "mqtt-subscription-"]),
        max_size=4,
    )
)
def test_family_regex_matches_its_queue(parts):
    name = "".join(parts)
    assert re.fullmatch(build_family_regex(name) or re.escape(name), name)
