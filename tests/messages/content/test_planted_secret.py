"""A secret in a masked field reaches no user without the reveal permission, on any route.

The queue is scanned and partly archived before the rule exists, so stored titles and search text are covered too.
"""

import base64
import gzip
import io
import json
import logging
import re
from collections import Counter, deque
from html import unescape
from typing import Any
from urllib.parse import quote, urlencode, urljoin, urlsplit

import cbor2
import msgspec
import pika
import pytest
from django.core import serializers
from django.core.management import call_command
from django.test import Client

from brokers.jobs.models import LIVE, Job
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.models import MaskingRule
from brokers.messages.content.reading import load_content_reader
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import MessageSelection, Target
from brokers.messages.sending.preparing.dry_run_report import HeldBackCount
from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditChange, AuditEntry, Grant, Permission, Role, User
from dashboard.accounts.rights import load_rights
from dashboard.integrations.mcp import tools, write_tools
from dashboard.integrations.mcp.caller import CALLER, Caller
from dashboard.messages.actions.content import save_schema
from dashboard.messages.queries.replays.dry_run import DryRunSummary, Way
from tests.messages.content.conftest import make_api_caller
from tests.messages.content.samples import AVRO_FILES, build_descriptor_set, encode_avro_invoice, encode_protobuf_order
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, replay, run_job_inline
from tests.support.messages.scans import scan_queue, update_indexes
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

# Purely alphabetic, so that group titles keep it and no value pattern matches it.
SECRET = "Zebulonquartz"
DOCUMENT = {"id": 7, "customer": {"name": SECRET}}
BODIES = (
    (json.dumps(DOCUMENT).encode(), {"content_type": "application/json"}),
    (encode_protobuf_order(**DOCUMENT), {"type": "shop.Order"}),
    (encode_avro_invoice(SECRET), {"type": "billing.Invoice"}),
    (msgspec.msgpack.encode(DOCUMENT), {"content_type": "application/msgpack"}),
    (cbor2.dumps(DOCUMENT), {"content_type": "application/cbor"}),
    (gzip.compress(json.dumps(DOCUMENT).encode()), {"content_encoding": "gzip"}),
    (json.dumps(DOCUMENT | {"padding": "x " * 150_000}).encode(), {}),
    (f"<order><name>{SECRET}</name></order>".encode(), {"content_type": "text/xml"}),
)
_CRAWLED = re.compile(r"dead-letters|failure-groups|archive|replay|messages|audit|activity|timeline|publish")


def contains_secret(text: str) -> bool:
    """Return whether text contains the secret: plainly, as a hex dump, or in Base64 that may be compressed."""
    if SECRET[:7].lower() in text.lower() or SECRET[:4].encode().hex(" ") in text:
        return True
    for encoded in re.findall(r"[A-Za-z0-9+/]{20,}", text):
        data = base64.b64decode(encoded[: len(encoded) // 4 * 4])
        if data.startswith(b"\x1f\x8b\x08") or contains_secret(data.decode(errors="replace")):
            return True
    return False


def make_operator(name: str, broker: Broker, *permissions: Permission) -> User:
    user = make_user(name)
    Grant.objects.create(
        user=user, role=Role.OPERATOR, broker=broker, **{permission.grant_field: True for permission in permissions}
    )
    return user


@pytest.fixture
def planted(here: Broker, vhost: str, shop: Shop) -> str:
    """Put the bodies in the archive and in the scanned queue `dead`. Return the query string that selects it."""
    save_schema(get_command_line_actor(), "shop", {"shop.pb": build_descriptor_set()})
    save_schema(get_command_line_actor(), "billing", AVRO_FILES)
    trace = f"com.shop.UnknownCustomerException: No account for {SECRET}\n\tat com.shop.A.b(A.java:1)"
    headers = {"x-exception-stacktrace": trace, "x-customer": SECRET, "x-original-exchange": "orders"}
    headers["x-original-routingKey"] = f"order.{SECRET}"
    for body, properties in BODIES * 2:
        sent = pika.BasicProperties(headers=headers, message_id=f"m-{SECRET}", **properties)
        shop.channel.basic_publish("", "dead", body, sent)
    archiving.archive_messages(here, vhost, "dead", len(BODIES), "maya")
    scan_queue(here, vhost)
    return urlencode({"vhost": vhost, "name": "dead"})


def crawl_message_pages(client: Client, *starts: str) -> dict[str, str]:
    """Follow the links about messages. Return the text of each response, for up to three URLs of the same shape."""
    pending, pages, shapes = deque(starts), {}, Counter[object]()
    while pending:
        url = pending.popleft()
        parts = urlsplit(url)
        shape = re.sub(r"\d+", "", parts.path), frozenset(re.findall(r"(\w+)=", parts.query))
        if url in pages or shapes[shape] >= (1 if re.search("audit|activity|timeline", parts.path) else 3):
            continue
        shapes[shape] += 1
        response = client.get(url, follow=True)
        assert response.status_code < 500, url
        pages[url] = response.getvalue().decode(errors="replace")
        for link in re.findall(r'(?:href|hx-get)="([/?][^"#]*)', pages[url].partition("<main")[2]):
            target = urljoin(url, unescape(link))
            # Filter links on these pages combine without end.
            is_filter = re.search("audit|activity|timeline", parts.path) and "&" in target
            if _CRAWLED.search(urlsplit(target).path) and not is_filter:
                pending.append(target)
    return pages


def run_jobs() -> None:
    for job in Job.objects.filter(state__in=LIVE):
        assert run_job_inline(job).state == "done"


@pytest.mark.slow
def test_secret_appears_nowhere(
    here: Broker, vhost: str, shop: Shop, planted: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "brokers")
    caplog.set_level(logging.DEBUG, "dashboard")
    user = make_operator("omar", here, Permission.PEEK, Permission.REPLAY, Permission.PURGE)
    client, call, base = signed_in(user), make_api_caller(user), f"/brokers/{here.pk}"
    queue_api = f"{base}/queues/{quote(vhost, safe='')}/dead"
    archive_api = f"{base}/inbox?{urlencode({'vhost': vhost, 'queue': 'dead'})}"
    gateway = f"/rabbitmq/{here.pk}/api/queues/{quote(vhost, safe='')}/dead/get"
    to_work = {"broker_id": here.pk, "vhost": vhost, "queue": "dead", "to_queue": "work"}
    [group] = {item["key"] for item in call("GET", "/failure-groups").json()["items"] if "shop.Order" in str(item)}
    group_api = f"{queue_api}/failure-groups/{group}"

    def count_search_hits() -> list[int]:
        urls = (
            f"{queue_api}/scan/messages?text={SECRET}",
            f"{queue_api}/scan/messages?field=body.customer.name&value={SECRET}",
            f"/failure-groups?text={SECRET}",
            f"{archive_api}&text={SECRET}",
        )
        filters = ({"text": SECRET}, {"headers": {"x-customer": SECRET}}, {"routing_key": f"order.{SECRET}"})
        dry_runs = [
            {**to_work, "filters": one, "inbox": from_archive, "dry_run": True}
            for one in filters
            for from_archive in (0, 1)
        ]
        return [
            *(call("GET", url).json()["total"] for url in urls),
            *(call("POST", "/replays", {**run, "inbox": bool(run["inbox"])}).json()["chosen"] for run in dry_runs),
        ]

    # Without rules, every search finds the secret. Actions from that time must not keep it either.
    assert all(count_search_hits())
    assert contains_secret(call("GET", group_api).text)
    assert call("POST", f"{group_api}/notes", {"text": "Investigating"}).status_code == 201
    assert call("PATCH", group_api, {"silenced": True}).status_code == 200
    to_origin = {"broker_id": here.pk, "vhost": vhost, "queue": "dead", "filters": {"groups": [group]}}
    assert call("POST", "/replays", to_origin).status_code == 201
    run_jobs()
    assert shop.bodies("work") == [BODIES[1][0]]
    scan_queue(here, vhost)

    MaskingRule.objects.create(kind="path", pattern="customer.name")
    starts = (f"{base}/dead-letters/queue?{planted}", f"{base}/archive?{planted}", "/dead-letters", "/replays")
    seen = {f"before reindexing: {url}": client.get(url).text for url in starts}
    seen |= {f"before reindexing: {url}": call("GET", url).text for url in ("/failure-groups", group_api)}
    update_indexes()
    seen |= crawl_message_pages(client, *starts, f"{base}/queue/messages?{planted}", "/settings/audit")
    for part in (
        "dead-letters/group?",
        "dead-letters/messages?",
        "dead-letters/edit?",
        "archive/messages/",
        "replays/",
    ):
        assert any(part in url for url in seen), part
    seen["peek"] = client.post(f"{base}/queue/messages?{planted}", {"do": "look"}).text
    peeked = call("GET", f"{queue_api}/messages").json()["messages"]
    for one in peeked:
        chosen = {"letter": f"{one['position']}-{one['digest']}"}
        seen[f"download {chosen}"] = client.post(f"{base}/dead-letters/letter?{planted}&masked=1", chosen).text
        seen[f"edit {chosen}"] = client.get(f"{base}/dead-letters/edit?{planted}&digest={one['digest']}").text
    archived = [f"{base}/inbox/{item['id']}" for item in call("GET", archive_api).json()["items"]]
    scans = (f"{queue_api}/scan", f"{queue_api}/scan/messages", "/failure-groups")
    for url in (f"{queue_api}/messages", archive_api, *archived, *scans):
        response = call("GET", url)
        assert response.status_code == 200, url
        seen[url] = response.text
    for encoding in ("auto", "base64"):
        get = {"count": 20, "ackmode": "ack_requeue_true", "encoding": encoding}
        seen[f"gateway {encoding}"] = json.dumps(call("POST", gateway, get).json(), ensure_ascii=False)
    CALLER.set(
        Caller(load_rights(user), tokens.create_token(user, "mcp")[0], "http://testserver", "testserver", may_act=True)
    )
    seen["MCP peek"] = tools.failed_messages(here.name, vhost, "dead")
    seen["MCP replay"] = write_tools.replay_messages(here.name, vhost, "dead")
    output = io.StringIO()
    call_command("messages", "export", here.name, vhost, "dead", "--masked", stdout=output, stderr=io.StringIO())
    seen["command"] = output.getvalue()
    assert all(MASK in seen[name] for name in ("peek", "gateway auto", "MCP peek", "command", archive_api, *scans[1:]))

    # Replays send the original bytes, and neither their previews nor their ledgers show the secret.
    for source in ({"to_queue": "work"}, {"inbox": True}):
        request: dict[str, Any] = {"broker_id": here.pk, "vhost": vhost, "queue": "dead", **source}
        seen[f"dry run {source}"] = call("POST", "/replays", {**request, "dry_run": True}).text
    found_with_rule = count_search_hits()
    for source in ({"to_queue": "work"}, {"inbox": True}):
        assert (
            call("POST", "/replays", {"broker_id": here.pk, "vhost": vhost, "queue": "dead", **source}).status_code
            == 201
        )
        run_jobs()
    assert set(shop.bodies("work")) == {body for body, _ in BODIES}
    assert (
        call("GET", f"/replays/{Job.objects.latest('pk').pk}/letters").json()["items"][0]["message_id"] == f"m-{MASK}"
    )
    for job in Job.objects.filter(kind="replay"):
        seen |= {url: call("GET", url).text for url in (f"/replays/{job.pk}", f"/replays/{job.pk}/letters")}
        seen |= {
            f"after replay: {url}": text for url, text in crawl_message_pages(client, f"/replays/{job.pk}").items()
        }
    seen["MCP history"] = tools.changes() + tools.replays()
    seen["audit log"] = serializers.serialize("json", [*AuditEntry.objects.all(), *AuditChange.objects.all()])
    seen["log"] = caplog.text
    leaked = [
        f"{name}: {re.findall(f'.{{0,80}}{SECRET}', text)[:3]}" for name, text in seen.items() if contains_secret(text)
    ]
    assert not leaked, "\n".join([*leaked, f"Search results: {found_with_rule}"])
    assert not any(found_with_rule), found_with_rule


def test_editing_a_message_does_not_log_its_masked_routing_key(
    here: Broker, vhost: str, shop: Shop, planted: str
) -> None:
    MaskingRule.objects.create(kind="path", pattern="customer.name")
    user, row = (
        make_operator("omar", here, Permission.PEEK, Permission.REPLAY),
        archiving.get_archived_messages(here, vhost, "dead")[0],
    )
    dialog = Page.open(signed_in(user), f"/brokers/{here.pk}/dead-letters/edit?{planted}&letter={row.pk}")
    assert f"Archived from dead Message ID m-{MASK}" in dialog.text
    page = dialog.press("Replay 1 message", to="exchange")
    run_jobs()
    [(delivery, _, _)] = shop.take("work")
    assert delivery.routing_key == f"order.{SECRET}"
    job = Job.objects.get(kind="replay")
    audit = serializers.serialize("json", AuditEntry.objects.all(), ensure_ascii=False)
    for text in (page.text, job.title, audit, make_api_caller(user)("GET", f"/replays/{job.pk}").json()["to"]["key"]):
        assert f"order.{MASK}" in text
        assert not contains_secret(text)


def test_error_text_of_messages_requires_the_peek_permission(here: Broker, vhost: str, planted: str) -> None:
    key = archiving.get_archived_messages(here, vhost, "dead")[0].group_key
    job = replay(here, vhost, select=MessageSelection(groups=(key,)), target=Target("queue", queue="work"))
    outsider = make_user("ada", (Role.ADMINISTRATOR, here, "other"))
    pages = (
        (make_operator("omar", here, Permission.PEEK), f"/replays/{job.pk}"),
        (make_user("vera", Role.VIEWER), f"/replays/{job.pk}"),
        (outsider, f"/brokers/{here.pk}/dead-letters/messages?archived=1&vhost=other&name=dead&group={key}"),
    )
    assert ["No account for" in Page.open(signed_in(user), url).text for user, url in pages] == [True, False, False]


def test_new_masking_rule_applies_to_earlier_dry_runs() -> None:
    ways = (Way("orders", (f"order.{SECRET}",), 0, ("work",), 1), Way("", ("work",), 0, ("work",), 1))
    reasons = (f"No queue is bound to exchange orders with the routing key {SECRET}.", f"No queue gets key {SECRET}.")
    summary = DryRunSummary(0, 4, 4, 2, 2, ways=ways, stays=tuple(HeldBackCount(reason, 1) for reason in reasons))
    rule = MaskingRule.objects.create(kind="field", pattern="name")
    masked = summary.with_masked_routing_keys(load_content_reader())
    assert [way.keys for way in masked.ways] == [(MASK,), ("work",)]
    assert not contains_secret(repr(masked))
    assert (
        msgspec.structs.replace(summary, last_name_rule=rule.pk).with_masked_routing_keys(load_content_reader()).ways
        == ways
    )


def test_revealing_requires_the_permission_and_a_reason(here: Broker, vhost: str, shop: Shop, planted: str) -> None:
    MaskingRule.objects.create(kind="path", pattern="customer.name")
    base = f"/brokers/{here.pk}"
    peek = f"{base}/queues/{quote(vhost, safe='')}/dead/messages?count=2"
    gateway = f"/rabbitmq/{here.pk}/api/queues/{quote(vhost, safe='')}/dead/get"
    consume, reason = (
        {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"},
        {"Warren-Reveal-Reason": "Case 3"},
    )
    permissions = (Permission.PEEK, Permission.REPLAY, Permission.PURGE)
    limited, trusted = (
        make_operator("omar", here, *permissions),
        make_operator("ines", here, *permissions, Permission.REVEAL),
    )
    client, call = signed_in(trusted), make_api_caller(limited)
    client.get(f"{base}/dead-letters/messages?{planted}")
    update_indexes()
    pages = (
        Page.open(client, f"{base}/dead-letters/messages?{planted}"),
        Page.open(client, f"{base}/archive?{planted}").follow("Browse messages"),
        Page(client.post(f"{base}/queue/messages?{planted}", {"do": "look"})),
    )
    for page in pages:
        assert not contains_secret(page.text)
        dialog = page.follow("Reveal…")
        assert "Enter a reason" in dialog.press("Reveal", reason=" ").text
        assert SECRET in dialog.press("Reveal", reason="Case 1").text
        assert signed_in(limited).post(dialog.address, {"reason": "Curious"}).status_code == 403
    assert "Reveal…" not in Page.open(signed_in(limited), pages[1].address).links
    assert call("GET", f"{peek}&reveal=Curious").status_code == 403
    assert call("POST", gateway, consume, **reason).status_code == 403
    assert "Nothing was consumed" in call("POST", gateway, consume).text

    masked = call("GET", peek).json()["messages"]
    assert masked[1]["decoded"] == {"format": "Protobuf (shop.Order)", "value": {"id": 7, "customer": {"name": MASK}}}
    published = call("POST", f"{base}/queues/{quote(vhost, safe='')}/work/publish", {"messages": masked})
    assert "exported with masked values" in published.text
    assert "--reveal" in published.text
    [copy] = call("POST", gateway, consume | {"ackmode": "ack_requeue_true"}).json()
    default_exchange = f"/rabbitmq/{here.pk}/api/exchanges/{quote(vhost, safe='')}/amq.default/publish"
    assert "exported with masked values" in call("POST", default_exchange, copy | {"routing_key": "work"}).text
    assert shop.count("work") == 0
    call = make_api_caller(trusted)
    revealed = call("GET", f"{peek}&reveal=Case+2").json()["messages"][1]
    assert (
        base64.b64decode(revealed["body"]) if revealed["body_encoding"] == "base64" else revealed["body"].encode()
    ) == BODIES[1][0]
    assert SECRET in call("POST", gateway, consume, **reason).text
    entries = AuditEntry.objects.filter(action="letters.reveal")
    assert Counter((entry.who, entry.outcome, entry.intent["reason"]) for entry in entries) == {
        ("ines", "done", "Case 1"): 3,
        ("ines", "done", "Case 2"): 1,
        ("ines", "done", "Case 3"): 1,
        ("omar", "refused", "Curious"): 4,
        ("omar", "refused", "Case 3"): 1,
    }
