"""Objects created directly on the broker survive Warren's forms and its undo, with keys that no form offers."""

import json
import secrets
import string
from urllib.parse import quote

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from dashboard.accounts.models import Role
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.warren.pages import Page, read_html, signed_in

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.slow]
# Each example makes real calls, so shrinking a failure would take minutes.
few = settings(max_examples=8, phases=[Phase.generate], suppress_health_check=list(HealthCheck))

PASSWORD = "s3cret%40pass"
WORDS = st.text(string.ascii_letters + "é/ .#*,\"'<&", min_size=1, max_size=8) | st.sampled_from(["100", "true", " a "])
SCALARS = WORDS | st.just("") | st.integers(0, 2**40) | st.booleans() | st.just(1.5)
JSON = st.recursive(
    SCALARS, lambda inner: st.lists(inner, max_size=2) | st.dictionaries(WORDS, inner, max_size=2), max_leaves=4
)
ARGUMENTS = st.dictionaries(st.sampled_from(["team", "custom", "é key"]), JSON, max_size=3)
# Nothing listens on port 9, so these never connect.
URI = st.sampled_from(
    [f"amqp://u:{PASSWORD}@127.0.0.1:9/a", f"amqps://127.0.0.1:9?password={PASSWORD}", "amqp://127.0.0.1:9"]
)
URIS = URI | st.lists(URI, min_size=1, max_size=2)


def optional(**strategies):
    return st.fixed_dictionaries({}, optional={key.replace("_", "-"): value for key, value in strategies.items()})


def merged(*parts):
    return st.tuples(*parts).map(lambda dicts: {key: value for part in dicts for key, value in part.items()})


def shovel_end(end):
    exchange = st.fixed_dictionaries({f"{end}-exchange": WORDS, f"{end}-exchange-key": WORDS | st.just("")})
    return merged(
        st.fixed_dictionaries({f"{end}-uri": URIS}), exchange | st.fixed_dictionaries({f"{end}-queue": WORDS})
    )


SHOVELS = merged(
    shovel_end("src"),
    shovel_end("dest"),
    optional(
        src_prefetch_count=st.integers(1, 999),
        src_delete_after=st.just("never") | st.integers(1, 999),
        reconnect_delay=st.integers(600, 999),
        ack_mode=st.just("on-publish"),
        dest_add_forward_headers=st.booleans(),
        dest_publish_properties=st.sampled_from([{}, {"delivery_mode": 2}]),
    ),
)
UPSTREAMS = merged(
    st.fixed_dictionaries({"uri": URIS}),
    optional(
        exchange=WORDS | st.just(""),
        expires=st.integers(1, 10**6),
        message_ttl=st.integers(0, 10**6),
        ack_mode=st.just("no-ack"),
        trust_user_id=st.booleans(),
        prefetch_count=st.integers(1, 999),
    ),
)
POLICIES = st.fixed_dictionaries(
    {
        "pattern": st.sampled_from(["", "^a b$", '^"é']),
        "apply-to": st.sampled_from(["all", "queues", "exchanges"]),
        "priority": st.integers(-5, 10**10),
        "definition": merged(
            st.fixed_dictionaries({"dead-letter-exchange": WORDS | st.just("")}),
            optional(dead_letter_routing_key=WORDS, message_ttl=st.integers(0, 10**6), alternate_exchange=WORDS),
        ),
    }
)


class Bench:
    """A vhost, and an administrator who uses Warren's pages on it."""

    def __init__(self, rabbit, vhost):
        self.rabbit, self.vhost = rabbit, vhost
        self.base = f"/brokers/{register_test_broker(rabbit).pk}"
        self.client = signed_in(make_user("root", Role.ADMINISTRATOR))

    def form(self, operation, **names):
        page = Page.open(self.client, f"{self.base}/operations/{operation}", vhost=self.vhost, **names)
        assert PASSWORD not in read_html(self.client.get(page.address))
        return page

    def snapshot(self):
        """Return everything in the vhost as RabbitMQ has it."""
        paths = ("queues", "exchanges", "bindings", "policies", "parameters")
        found = {path: self.rabbit.api("GET", f"{path}/{self.vhost}?disable_stats=true") for path in paths[:3]}
        found |= {path: self.rabbit.api("GET", f"{path}/{self.vhost}") for path in paths[3:4]}
        found["parameters"] = [row for row in self.rabbit.api("GET", "parameters") if row["vhost"] == self.vhost]
        for path in ("permissions", "topic-permissions"):
            found[path] = self.rabbit.api("GET", f"vhosts/{self.vhost}/{path}")
        found["vhost"] = [self.rabbit.api("GET", f"vhosts/{self.vhost}?disable_stats=true")]
        transient = {"state", "online", "leader"}
        return {
            path: sorted(
                json.dumps({k: v for k, v in row.items() if k not in transient}, sort_keys=True) for row in rows
            )
            for path, rows in found.items()
        }

    def check_saving(self, page, path, edit, expect):
        """Saving changes nothing, an edit changes only its own key, and undo reverts that."""
        before, document = self.snapshot(), self.rabbit.api("GET", path)
        saved = page.press("Save")
        assert saved.status == 200, saved.text
        assert self.snapshot() == before
        edited = page.press("Save", **edit)
        assert edited.status == 200, edited.text
        expect(document)
        assert self.rabbit.api("GET", path) == document
        edited.press("Undo")
        assert self.snapshot() == before

    def check_deleting(self, operation, name):
        before = self.snapshot()
        deleted = self.form(operation, name=name).press(f"Delete {name}", typed=name)
        assert self.snapshot() != before, deleted.text
        assert "Restored" in deleted.press("Undo").text
        assert self.snapshot() == before


@pytest.fixture
def bench(broker, vhost):
    return Bench(broker, vhost)


@few
@given(value=SHOVELS)
def test_undo_restores_an_edited_or_deleted_shovel(bench, value):
    bench.rabbit.skip_without("rabbitmq_shovel")
    path = f"parameters/shovel/{bench.vhost}/move"
    bench.rabbit.api("PUT", path, {"value": value})
    page, edit = bench.form("shovel.declare", name="move"), {"delete_after": "queue-length"}
    bench.check_saving(page, path, edit, lambda doc: doc["value"].update({"src-delete-after": "queue-length"}))
    bench.check_deleting("shovel.delete", "move")


@few
@given(value=UPSTREAMS)
def test_undo_restores_an_edited_or_deleted_federation_upstream(bench, value):
    bench.rabbit.skip_without("rabbitmq_federation")
    path = f"parameters/federation-upstream/{bench.vhost}/far"
    bench.rabbit.api("PUT", path, {"value": value})
    page = bench.form("federation_upstream.set", name="far")
    bench.check_saving(page, path, {"max_hops": "3"}, lambda doc: doc["value"].update({"max-hops": 3}))
    page = bench.form("parameter.set", component="federation-upstream", name="far")
    edit = {"value": json.dumps({**json.loads(page.fields("Save")["value"]), "max-hops": 4})}
    bench.check_saving(page, path, edit, lambda doc: doc["value"].update({"max-hops": 4}))
    bench.check_deleting("federation_upstream.delete", "far")


@few
@given(policy=POLICIES)
def test_undo_restores_an_edited_or_deleted_policy(bench, policy):
    path = f"policies/{bench.vhost}/rules"
    bench.rabbit.api("PUT", path, policy)
    edit, expect = {"priority": "-7"}, lambda doc: doc.update(priority=-7)
    bench.check_saving(bench.form("policy.set", name="rules"), path, edit, expect)
    page = Page.open(bench.client, f"{bench.base}/policy/edit", vhost=bench.vhost, name="rules")
    bench.check_saving(page, path, edit, expect)
    bench.check_deleting("policy.delete", "rules")


@few
@given(
    description=WORDS | st.sampled_from(["", "undefined", "two\nlines"]),
    tags=st.lists(WORDS, max_size=2, unique=True),
    kind=st.sampled_from(["classic", "quorum"]),
)
def test_undo_restores_an_edited_vhost(bench, description, tags, kind):
    path = f"vhosts/{bench.vhost}?disable_stats=true"
    bench.rabbit.api("PUT", path, {"description": description, "tags": tags, "default_queue_type": kind})
    bench.check_saving(bench.form("vhost.set"), path, {"tracing": "1"}, lambda doc: doc.update(tracing=True))


@few
@given(
    arguments=ARGUMENTS,
    queue_type=st.sampled_from([{}, {"x-queue-type": "quorum", "x-delivery-limit": 3}, {"x-max-priority": 4}]),
    bindings=st.lists(st.tuples(WORDS | st.just(""), ARGUMENTS), min_size=1, max_size=3),
    auto_delete=st.booleans(),
    internal=st.booleans(),
)
def test_undo_restores_a_deleted_queue_and_exchange_with_their_bindings(
    bench, arguments, queue_type, bindings, auto_delete, internal
):
    api, vhost, name = bench.rabbit.api, bench.vhost, f"o/{secrets.token_hex(3)} é"
    inner, outer, own = quote(f"{name}.inner", safe=""), quote(f"{name}.outer", safe=""), quote(name, safe="")
    api("PUT", f"queues/{vhost}/{own}", {"durable": True, "arguments": {**arguments, **queue_type}})
    for exchange in (inner, outer):
        settings = {"type": "topic", "auto_delete": auto_delete, "internal": internal, "arguments": arguments}
        api("PUT", f"exchanges/{vhost}/{exchange}", settings)
    api("POST", f"bindings/{vhost}/e/{outer}/e/{inner}", {"routing_key": "#"})
    for key, binding_arguments in bindings:
        api("POST", f"bindings/{vhost}/e/{inner}/q/{own}", {"routing_key": key, "arguments": binding_arguments})
    permission = {"exchange": f"{name}.inner", "write": "", "read": "^.*"}
    api("PUT", f"topic-permissions/{vhost}/{bench.rabbit.username}", permission)
    before = bench.snapshot()
    assert "Nothing was changed." in bench.form("queue.declare", name=name).press("Save").text
    assert bench.snapshot() == before
    bench.check_deleting("queue.delete", name)
    bench.check_deleting("exchange.delete", f"{name}.inner")


def test_changing_tags_keeps_the_password_and_limits(bench):
    name = f"user-{bench.vhost}"
    bench.rabbit.api(
        "PUT", f"users/{name}", {"password": "x", "tags": "a", "hashing_algorithm": "rabbit_password_hashing_sha512"}
    )
    try:
        bench.rabbit.api("PUT", f"user-limits/{name}/max-connections", {"value": 3})
        stored = bench.rabbit.api("GET", f"users/{name}")
        page = Page.open(bench.client, f"{bench.base}/operations/user.set", name=name)
        assert stored["password_hash"] not in str(page.fields("Save"))
        bench.check_saving(page, f"users/{name}", {"tags": "a,b"}, lambda doc: doc.update(tags=["a", "b"]))
        assert bench.rabbit.api("GET", f"users/{name}") == stored
    finally:
        bench.rabbit.delete_user(name)
