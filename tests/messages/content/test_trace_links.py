"""The link from a message's `traceparent` header to a tracing tool."""

import json
import random
from urllib.parse import parse_qs, quote, urlencode, urlsplit

import pika
import pytest
from django.template.loader import render_to_string

from brokers.messages.content.masking.rules import Rules
from brokers.messages.content.models import MaskingRule
from brokers.messages.content.reading import ContentReader, load_content_reader
from brokers.messages.content.settings import ContentSettings, load_trace_url_template
from brokers.messages.content.trace_links import TraceTemplateError, build_trace_url, validate_trace_template
from brokers.messages.jobs.archive import archiving
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role, User
from dashboard.messages.queries.message_view import MessageEvent, MessageView, build_message_view
from tests.messages.content.conftest import make_api_caller
from tests.messages.content.samples import PRESET_RULES
from tests.messages.content.test_planted_secret import crawl_message_pages
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import Shop
from tests.support.messages.scans import run_scan_jobs, scan_queue
from tests.support.warren.pages import Page, signed_in

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
SPAN = "00f067aa0ba902b7"
TRACEPARENT = f"00-{TRACE}-{SPAN}-01"
HEADERS = ((b"traceparent", Field("S", TRACEPARENT.encode())),)
TEMPLATE = "https://jaeger.example.com/trace/{trace_id}?uiFind={span_id}"
URL = TEMPLATE.format(trace_id=TRACE, span_id=SPAN)


def build_reader(*rules: tuple[str, str]) -> ContentReader:
    return ContentReader(ContentSettings(rules=Rules(rules), trace_url_template=TEMPLATE))


def build_view(reader: ContentReader, value: str = TRACEPARENT, tag: str = "S") -> MessageView:
    properties = encode_properties(Properties(headers=((b"TraceParent", Field(tag, value.encode())),)))
    content = reader.read(RawMessage(b"", b"", properties, b'{"email": "ada@example.com"}'))
    return build_message_view(1, content, "", MessageEvent(None, "", "", "", "", ""))


def test_templates_of_common_tools_are_filled_in() -> None:
    for template in (
        TEMPLATE,
        "http://zipkin:9411/zipkin/traces/{trace_id}",
        "http://[::1]:16686/#/trace/{trace_id}",
        "https://app.datadoghq.com/apm/trace/{trace_id}",
        "https://ui.honeycomb.io/shop/environments/prod/trace?trace_id={trace_id}&span={span_id}",
    ):
        validate_trace_template(template)
        assert build_trace_url(template, HEADERS) == template.format(trace_id=TRACE, span_id=SPAN)


def test_grafana_json_can_be_plain_or_percent_encoded() -> None:
    panes = json.dumps({"a": {"queries": [{"queryType": "traceql", "query": "{trace_id}"}], "panelsState": {}}})
    for pasted in (panes, quote(panes), quote(panes).replace("%7Btrace_id%7D", "{trace_id}")):
        template = f"https://grafana.example.com/explore?schemaVersion=1&panes={pasted}"
        validate_trace_template(template)
        query = parse_qs(urlsplit(build_trace_url(template, HEADERS)).query)
        assert query["panes"] == [panes.replace("{trace_id}", TRACE)]


def test_invalid_template_is_explained() -> None:
    for template, error in (
        ("javascript:alert(1)//{trace_id}", "starts with http"),
        ("//example.com/{trace_id}", "starts with http"),
        ("https:///{trace_id}", "valid host"),
        ("https://[/{trace_id}", "valid host"),
        ("https://example.com:port/{trace_id}", "valid host"),
        ("https://{trace_id}.example.com/", "host can't contain"),
        ("https://ada:secret@example.com/{trace_id}", "credentials"),
        ("https://example.com/\n{trace_id}", "line breaks"),
        ("https://example.com/{traceId}", "Unknown placeholder {traceId}"),
        ("https://example.com/${trace_id}", "Write the placeholder"),
        ("https://example.com/{{trace_id}}", "Write the placeholder"),
        ("https://example.com/{span_id}", "Replace the trace ID"),
    ):
        with pytest.raises(TraceTemplateError, match=error):
            validate_trace_template(template)


def test_only_a_valid_traceparent_is_linked() -> None:
    reader = build_reader()
    for value in (TRACEPARENT, f" 00-{TRACE}-{SPAN}-00\t", f"01-{TRACE}-{SPAN}-01-future"):
        assert build_view(reader, value).trace_url == URL, value
    for value in (
        "",
        TRACEPARENT.upper(),
        TRACEPARENT[:-1],
        f"{TRACEPARENT}\n",
        f"{TRACEPARENT}-future",
        f"ff-{TRACE}-{SPAN}-01",
        f"00-{'0' * 32}-{SPAN}-01",
        f"00-{TRACE}-{'0' * 16}-01",
        f"00-../{TRACE[3:]}-{SPAN}-01",
    ):
        assert not build_view(reader, value).trace_url, value
    conflicting = (*HEADERS, (b"Traceparent", Field("S", f"00-{'1' * 32}-{SPAN}-01".encode())))
    for headers in (None, ((b"traceparent", Field("I", 7)),), conflicting):
        assert not build_trace_url(TEMPLATE, headers)


def test_pane_renders_the_link_without_a_request_or_database() -> None:
    assert URL in render_to_string("messages/message_pane.html", {"message": build_view(build_reader())})
    assert "Open trace" not in render_to_string("messages/message_pane.html", {"message": build_view(ContentReader())})


def test_masked_traceparent_is_linked_only_when_revealed() -> None:
    for rule in (("field", "traceparent"), ("path", "headers.TraceParent"), ("regex", SPAN)):
        reader = build_reader(rule)
        for tag in "Sx":
            assert not build_view(reader, tag=tag).trace_url, rule
            assert build_view(reader.without_masking(), tag=tag).trace_url == URL


def test_recommended_rules_keep_ordinary_ids() -> None:
    reader = build_reader(*PRESET_RULES)
    generator = random.Random(85)
    for tag in "Sx" * 200:
        value = f"00-{generator.randbytes(16).hex()}-{generator.randbytes(8).hex()}-01"
        assert build_view(reader, value, tag).trace_url, value
    assert not build_view(reader, f"00-{TRACE}-4111111111111111-01").trace_url


def test_template_is_saved_and_cleared_without_invalidating_scans(admin: User) -> None:
    version = load_content_reader().version
    form = Page.open(signed_in(admin), "/settings/messages").follow("Edit trace link…")
    assert "Remove the credentials" in form.press("Save", url_template="https://a:hunter2@example.com/{trace_id}").text
    page = form.press("Save", url_template=TEMPLATE)
    assert TEMPLATE in page.text
    assert load_content_reader().version == version
    assert "Not set" in page.follow("Edit trace link…").press("Save", url_template="").text
    assert AuditEntry.objects.filter(action="trace_link.save", outcome="done").count() == 2
    audited = str(list(AuditEntry.objects.values()))
    assert TEMPLATE in audited
    assert "hunter2" not in audited


def test_api_sets_and_clears_the_template(admin: User) -> None:
    call = make_api_caller(admin)
    for template in (TEMPLATE, ""):
        assert call("PUT", "/trace-link", {"url_template": template}).status_code == 200
        assert call("PUT", "/trace-link", {"url_template": "ftp://a"}).json()["errors"].keys() == {"url_template"}
        assert call("GET", "/trace-link").json() == {"url_template": template}


@pytest.mark.django_db
def test_administrator_of_one_broker_cannot_change_the_template() -> None:
    user = make_user("local", (Role.ADMINISTRATOR, make_broker()))
    call = make_api_caller(user)
    assert signed_in(user).post("/settings/decoding/trace-link", {"url_template": TEMPLATE}).status_code == 403
    assert call("PUT", "/trace-link", {"url_template": TEMPLATE}).status_code == 403
    assert call("GET", "/trace-link").status_code == 403
    assert not load_trace_url_template()


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_dead_letter_is_linked_on_every_page_until_masked(here: Broker, vhost: str, shop: Shop, admin: User) -> None:
    values = iter((TRACEPARENT, TRACEPARENT.encode()))
    shop.dead_letter([b"one", b"two"], lambda _: pika.BasicProperties(headers={"traceparent": next(values)}))
    archiving.archive_messages(here, vhost, "dead", 1, "maya")
    scan_queue(here, vhost)
    make_api_caller(admin)("PUT", "/trace-link", {"url_template": TEMPLATE})
    client = signed_in(admin)
    base = f"/brokers/{here.pk}"
    query = urlencode({"vhost": vhost, "name": "dead"})

    def list_pages_with(text: str) -> list[str]:
        pages = crawl_message_pages(client, f"{base}/dead-letters/queue?{query}", f"{base}/archive?{query}")
        pages["peek"] = client.post(f"{base}/queue/messages?{query}", {"do": "look"}).text
        return [url for url, html in pages.items() if text in html]

    linked = list_pages_with(f'href="{URL}"')
    for part in ("peek", "dead-letters/group?", "dead-letters/messages?", "archive"):
        assert any(part in url for url in linked), (part, linked)
    MaskingRule.objects.create(kind="field", pattern="traceparent")
    run_scan_jobs()
    assert list_pages_with(TRACE) == []
