"""Error pages explain the problem, keep the layout for signed-in users, and reveal nothing hidden."""

import html
import re

import pytest
from django.http import Http404, HttpRequest
from django.template.loader import render_to_string
from django.test import Client, RequestFactory
from django.urls import reverse

from dashboard.accounts.models import Role
from dashboard.shell.views import errors
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html


def extract_main_text(page: bytes) -> str:
    """Return the visible text of the page's main element."""
    _, main = page.decode().split("<main", 1)
    return html.unescape(re.sub(r"\s+", " ", re.sub(r"<[^>]*>", " ", main)))


@pytest.mark.django_db
def test_unknown_url_shows_the_404_page(client: Client) -> None:
    client.force_login(make_user("mara", Role.VIEWER))
    answer = client.get("/no/such/page")
    assert answer.status_code == 404
    assert "This page doesn't exist, or you don't have access to it." in extract_main_text(answer.content)
    assert 'href="/settings/teams"' in read_html(answer)


@pytest.mark.django_db
def test_anonymous_404_page_has_no_navigation(client: Client) -> None:
    make_broker("shop")
    answer = client.get("/no/such/page")
    assert answer.status_code == 404
    page = read_html(answer)
    assert "Sign in" in page
    assert "shop" not in page
    assert "/settings/" not in page


@pytest.mark.django_db
def test_hidden_broker_looks_like_a_missing_broker(client: Client) -> None:
    shop, hidden = make_broker("shop"), make_broker("hidden")
    client.force_login(make_user("mara", (Role.VIEWER, shop)))
    of_hidden, of_none = client.get(f"/brokers/{hidden.pk}"), client.get(f"/brokers/{hidden.pk + 1}")
    assert of_hidden.status_code == of_none.status_code == 404
    assert extract_main_text(of_hidden.content) == extract_main_text(of_none.content)
    assert "This broker doesn't exist, or you don't have access to it." in extract_main_text(of_hidden.content)


@pytest.mark.django_db
def test_403_page_names_the_missing_role(client: Client) -> None:
    client.force_login(make_user("mara", Role.VIEWER))
    answer = client.get(reverse("pages:users"))
    assert answer.status_code == 403
    assert "This requires the administrator role on all brokers. Your role is viewer." in extract_main_text(
        answer.content
    )


@pytest.mark.django_db
def test_csrf_failure_says_the_form_has_expired() -> None:
    client = Client(enforce_csrf_checks=True)
    client.force_login(make_user("mara", Role.VIEWER))
    answer = client.post("/account/sign-out")
    assert answer.status_code == 403
    assert "This form has expired. Nothing was changed." in extract_main_text(answer.content)


@pytest.mark.django_db
def test_error_for_an_untrusted_origin_names_the_setting() -> None:
    client = Client(enforce_csrf_checks=True)
    answer = client.post("/account/sign-in", headers={"Origin": "https://warren.example.org"})
    assert answer.status_code == 403
    said = extract_main_text(answer.content)
    assert "Warren doesn't accept forms from https://warren.example.org." in said
    assert "WARREN_TRUSTED_ORIGINS" in said


@pytest.mark.django_db
def test_404_page_hides_the_model_name() -> None:
    request: HttpRequest = RequestFactory().get("/account/tokens/7/revoke")
    answer = errors.not_found(request, Http404("No ApiToken matches the given query."))
    assert "ApiToken" not in read_html(answer)


@pytest.mark.parametrize("name", ["400.html", "500.html"])
def test_error_pages_render_without_the_database(name: str) -> None:
    # Django renders these two without context, because building the context may be what failed.
    page = render_to_string(name)
    assert "Warren" in page
    assert "Traceback" not in page


@pytest.mark.django_db
def test_500_page_hides_the_exception(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object, **__: object) -> None:
        raise RuntimeError("a secret of the inside")

    client.force_login(make_user("mara", Role.VIEWER))
    client.raise_request_exception = False
    monkeypatch.setattr("dashboard.overview.views.build_overview", fail)
    answer = client.get("/")
    assert answer.status_code == 500
    assert "Something went wrong. Try again in a moment." in extract_main_text(answer.content)
    assert "a secret of the inside" not in read_html(answer)
