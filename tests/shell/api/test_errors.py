"""API errors are always JSON problem details, and no input causes a 500."""

import json
from typing import Any
from urllib.parse import quote, urlencode

import pytest
from django.test import override_settings
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from brokers.registry.models import Broker
from dashboard.cluster.api import brokers as api_brokers
from tests.shell.api.conftest import Api, check_problem
from tests.support.cases import all_cases
from tests.support.examples import scale_examples

pytestmark = pytest.mark.django_db
FEW = settings(
    max_examples=scale_examples(40),
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
TEXT = st.text(max_size=20)
VALUES = st.one_of(
    TEXT,
    st.integers().map(str),
    st.floats().map(str),
    st.sampled_from(["true", "false", "", "0", "-1", "1e308", "NaN", "queue", "broker", "desc", "ready", "(", "/"]),
)
KEYS = (
    *(
        "vhost",
        "name",
        "regex",
        "type",
        "state",
        "has_backlog",
        "has_messages",
        "no_consumers",
        "lacks_consumer",
        "dlq",
    ),
    *("sort", "order", "page"),
)
SERIES_KEYS = ("kind", "vhost", "name", "metrics", "from", "to", "step")


@all_cases(
    "path",
    [
        "/nowhere",
        "/brokers/",
        "/brokers/x",
        "/brokers/-1",
        "/brokers/1/nope",
        "/docs",
        *(f"/brokers/{2**63}{rest}" for rest in ("", "/queues", "/queues/a/b", "/series?kind=broker&metrics=ready")),
    ],
)
def test_unknown_path_returns_404(admin: Api, path: str) -> None:
    assert admin.call("GET", path).status_code == 404


def test_wrong_method_returns_405_with_allow_header(admin: Api, shop: Broker) -> None:
    answer = admin.call("PUT", "/brokers")
    assert answer.status_code == 405
    assert set(answer.headers["Allow"].replace(" ", "").split(",")) == {"GET", "POST"}
    assert admin.status(f"/brokers/{shop.pk}/pause") == 405
    assert admin.status(f"/brokers/{shop.pk}/queues", "DELETE") == 405


@all_cases("body", [b"{", b"\xff\xfe", b"nonsense", b"{'a': 1}"])
def test_malformed_json_returns_400(admin: Api, body: bytes) -> None:
    answer = admin.call("POST", "/brokers", body)
    assert answer.status_code == 400
    assert check_problem(answer)["detail"] == "The request body is not valid JSON."


@all_cases("body", [b"[]", b"1", b"null", b'"text"', b"", b"[{}]", b'{"name": "\\ud800"}', b"{}"])
def test_json_of_the_wrong_shape_returns_422(admin: Api, body: bytes) -> None:
    assert admin.call("POST", "/brokers", body).status_code == 422


def test_oversized_or_deeply_nested_body_is_rejected(admin: Api) -> None:
    answer = admin.call("POST", "/brokers", b'{"name": "' + b"x" * 3_000_000 + b'"}')
    assert (answer.status_code, check_problem(answer)["detail"]) == (413, "The request is larger than 2.5 MiB.")
    page = admin.client.post("/account/sign-in", {"username": "x" * 3_000_000})
    assert (page.status_code, "larger than 2.5 MiB" in page.text) == (413, True)
    assert admin.call("POST", "/brokers", b"[" * 200_000).status_code == 400


def test_internal_error_is_logged_but_not_exposed(
    admin: Api, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def fails(*_: Any) -> Any:
        raise RuntimeError("inner secret 4711")

    monkeypatch.setattr(api_brokers, "list_broker_states", fails)
    for debug in (False, True):
        with override_settings(DEBUG=debug):
            answer = admin.call("GET", "/brokers")
        assert answer.status_code == 500
        assert "4711" not in answer.content.decode()
        assert "log" in check_problem(answer)["detail"]
    assert "inner secret 4711" in caplog.text


def test_disallowed_host_returns_problem_details(admin: Api) -> None:
    answer = admin.call("GET", "/brokers", Host="elsewhere.example.org")
    assert answer.status_code == 400
    check_problem(answer)


@FEW
@given(query=st.dictionaries(st.sampled_from(KEYS), VALUES, max_size=5))
def test_random_queue_queries_never_cause_a_500(admin: Api, shop: Broker, query: dict[str, str]) -> None:
    answer = admin.call("GET", f"/brokers/{shop.pk}/queues?{_encode_query(query)}")
    assert answer.status_code in {200, 422}
    json.loads(answer.content)


@FEW
@given(query=st.dictionaries(st.sampled_from(SERIES_KEYS), VALUES, max_size=7))
def test_random_series_queries_never_cause_a_500(admin: Api, shop: Broker, query: dict[str, str]) -> None:
    answer = admin.call("GET", f"/brokers/{shop.pk}/series?{_encode_query(query)}")
    assert answer.status_code in {200, 404, 422}


@FEW
@given(segments=st.lists(TEXT | st.sampled_from(["brokers", "queues", "1", "..", "", "%", "series"]), max_size=6))
def test_random_paths_never_cause_a_500(admin: Api, shop: Broker, segments: list[str]) -> None:
    path = "/".join(quote(one.encode(errors="replace"), safe="") for one in segments)
    for address in (f"/{path}", f"/brokers/{shop.pk}/queues/{path}"):
        answer = admin.call("GET", address)
        assert answer.status_code in {200, 404, 422}


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | TEXT,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXT, inner, max_size=3),
    max_leaves=6,
)
FIELDS = (
    "name", "management_url", "prometheus_urls", "username", "password", "token", "verify_tls", "ca_pem",
    "client_cert_pem", "client_key_pem", "cadence_s",
)  # fmt: skip


@pytest.mark.django_db(transaction=True)
@FEW
@given(body=st.dictionaries(st.sampled_from(FIELDS), JSON, max_size=6))
def test_random_bodies_never_cause_a_500(admin: Api, body: dict[str, Any]) -> None:
    answer = admin.call("POST", "/brokers", body)
    assert answer.status_code in {201, 409, 422}, answer.content


def _encode_query(query: dict[str, str]) -> str:
    return urlencode({key: value.encode(errors="replace") for key, value in query.items()})


@all_cases(
    ("query", "field", "says"),
    [
        ("step=0", "step", "Must be at least 1."),
        ("step=1e9", "step", "Must be at most 2,678,400."),
        (
            "name=%00",
            "name",
            "Names can't contain a NUL character. Replace the character with U+FFFD.",
        ),
        (
            "vhost=a&vhost=%00",
            "vhost",
            "Names can't contain a NUL character. Replace the character with U+FFFD.",
        ),
    ],
)
def test_validation_error_states_the_allowed_range(admin: Api, shop: Broker, query: str, field: str, says: str) -> None:
    answer = admin.call("GET", f"/brokers/{shop.pk}/series?kind=queue&{query}")
    assert check_problem(answer)["errors"] == {field: says}
