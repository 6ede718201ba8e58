"""Sign-in and sign-out: throttling, safe redirects, and errors that reveal nothing about accounts."""

from datetime import timedelta

import pytest
from axes.models import AccessAttempt
from django.conf import settings
from django.test import Client, RequestFactory
from django.urls import reverse
from django.utils import timezone

from dashboard.accounts import members
from dashboard.accounts.models import AuditEntry, Role, User
from dashboard.accounts.request_info import get_client_ip_address
from dashboard.accounts.throttle import ADDRESS_FACTOR, format_wait_time
from tests.support.builders import PASSWORD, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db

SIGN_IN = "/account/sign-in"
HOME = "/"


def try_sign_in(client: Client, name: str = "mara", password: str = PASSWORD, **more: str) -> object:
    return client.post(SIGN_IN, {"username": name, "password": password, **more}, REMOTE_ADDR="192.0.2.1")


def signed_in(client: Client) -> bool:
    return "_auth_user_id" in client.session


def test_sign_in_redirects_to_the_requested_page(client: Client) -> None:
    make_user("mara")
    asked = client.get("/account/tokens?x=1")
    assert asked.status_code == 302
    assert asked.url == f"{SIGN_IN}?next=/account/tokens%3Fx%3D1"
    assert client.get(asked.url).status_code == 200
    answer = try_sign_in(client, next="/account/tokens?x=1")
    assert (answer.status_code, answer.url) == (302, "/account/tokens?x=1")
    assert signed_in(client)


@pytest.mark.parametrize(
    "elsewhere",
    [
        "https://evil.example/",
        "//evil.example",
        "javascript:alert(1)",
        "/\\evil.example",
        "http:///evil.example",
        "\t//evil.example",
    ],
)
def test_sign_in_ignores_external_redirect_targets(client: Client, elsewhere: str) -> None:
    make_user("mara")
    answer = try_sign_in(client, next=elsewhere)
    assert (answer.status_code, answer.url) == (302, HOME)


@pytest.mark.parametrize(
    ("name", "password"), [("mara", "wrong"), ("nobody", PASSWORD), ("asleep", PASSWORD), ("MARA", PASSWORD)]
)
def test_all_sign_in_failures_show_the_same_error(client: Client, name: str, password: str) -> None:
    make_user("mara")
    members.deactivate_user(make_user("asleep"))
    answer = try_sign_in(client, name, password)
    assert not signed_in(client)
    assert "Incorrect username or password" in read_html(answer)


@pytest.mark.parametrize(
    ("name", "password"), [("", ""), ("mara", ""), ("x" * 300, "y"), ("a\x00b", "c"), ("<b>", "d")]
)
def test_malformed_usernames_redisplay_the_form(client: Client, name: str, password: str) -> None:
    answer = try_sign_in(client, name, password)
    assert answer.status_code == 200
    assert "<b>" not in read_html(answer)


def test_overlong_username_is_not_recorded_as_an_attempt(client: Client) -> None:
    answer = try_sign_in(client, "x" * 300, "y")
    assert "Incorrect username or password." in read_html(answer)
    assert not AccessAttempt.objects.exists()


def test_sign_in_requires_a_csrf_token() -> None:
    make_user("mara")
    client = Client(enforce_csrf_checks=True)
    assert try_sign_in(client).status_code == 403
    page = client.get(SIGN_IN)
    token = page.context["csrf_token"]
    assert try_sign_in(client, csrfmiddlewaretoken=str(token)).status_code == 302


def test_sign_in_rotates_the_session_key(client: Client) -> None:
    make_user("mara")
    session = client.session
    session["planted"] = "x"
    session.save()
    before = session.session_key
    try_sign_in(client)
    assert client.session.session_key != before


def test_repeated_failures_lock_the_username_for_one_ip(client: Client) -> None:
    make_user("mara")
    make_user("noor")
    for _ in range(settings.AXES_FAILURE_LIMIT - 1):
        assert try_sign_in(client, password="wrong").status_code == 200
    assert try_sign_in(client, password="wrong").status_code == 429
    locked = try_sign_in(client)
    assert locked.status_code == 429
    assert not signed_in(client)
    assert "for 15 min" in read_html(locked)
    assert 890 < int(locked.headers["Retry-After"]) <= 900
    # Neither another name from here nor this name from elsewhere is locked.
    assert try_sign_in(Client(), "noor").status_code == 302
    elsewhere = Client().post(SIGN_IN, {"username": "mara", "password": PASSWORD}, REMOTE_ADDR="192.0.2.2")
    assert elsewhere.status_code == 302


def test_attempts_during_lockout_do_not_extend_it(client: Client) -> None:
    make_user("mara")
    for _ in range(settings.AXES_FAILURE_LIMIT):
        try_sign_in(client, password="wrong")
    AccessAttempt.objects.update(attempt_time=timezone.now() - timedelta(minutes=14))
    assert "for 1 min" in read_html(try_sign_in(client))
    AccessAttempt.objects.update(attempt_time=timezone.now() - timedelta(minutes=16))
    assert try_sign_in(client).status_code == 302
    assert not AccessAttempt.objects.exists()


@pytest.mark.gate
def test_guessing_many_usernames_does_not_lock_out_others(client: Client) -> None:
    make_user("mara")
    limit = settings.AXES_FAILURE_LIMIT * ADDRESS_FACTOR
    codes = [try_sign_in(client, f"guess-{number % 20}", "x").status_code for number in range(limit)]
    assert codes[-2:] == [200, 429]
    assert try_sign_in(client, "guess-1", "x").status_code == 429
    # A user who mistypes once can still sign in.
    assert try_sign_in(Client(), password="wrong").status_code == 200
    assert try_sign_in(Client()).status_code == 302
    assert [try_sign_in(client, password="wrong").status_code for _ in range(2)] == [200, 429]
    assert "user password NAME" in read_html(try_sign_in(client))


def test_sign_ins_and_failures_are_audited_and_logged(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    make_user("mara")
    with caplog.at_level("INFO"):
        for name in ("mara", "mara", "hunter2hunter2"):
            try_sign_in(client, name, "wrong")
        try_sign_in(client)
        client.post("/account/sign-out", REMOTE_ADDR="192.0.2.1")
    entries = AuditEntry.objects.order_by("id").values_list("who", "action", "outcome", "detail", "address")
    assert list(entries) == [
        ("mara", "user.sign_in", "refused", "Incorrect username or password (2 attempts).", "192.0.2.1"),
        ("an unknown username", "user.sign_in", "refused", "Incorrect username or password.", "192.0.2.1"),
        ("mara", "user.sign_in", "done", "Used a password.", "192.0.2.1"),
        ("mara", "user.sign_out", "done", "", "192.0.2.1"),
    ]
    assert "Sign-in refused: mara from 192.0.2.1." in caplog.text
    assert "mara signed in from 192.0.2.1." in caplog.text
    assert "hunter2" not in caplog.text


def test_forwarded_for_header_is_ignored_by_default(client: Client) -> None:
    make_user("mara")
    for number in range(settings.AXES_FAILURE_LIMIT):
        answer = client.post(
            SIGN_IN, {"username": "mara", "password": "wrong"}, HTTP_X_FORWARDED_FOR=f"198.51.100.{number}"
        )
    assert answer.status_code == 429


def test_forwarded_for_is_trusted_for_configured_proxies(client: Client, settings: object) -> None:
    settings.WARREN_PROXIES = 1
    make_user("mara")
    for number in range(settings.AXES_FAILURE_LIMIT):
        # The client-supplied value is left of the address that the proxy appended.
        client.post(
            SIGN_IN, {"username": "mara", "password": "wrong"}, HTTP_X_FORWARDED_FOR=f"10.0.0.{number}, 198.51.100.7"
        )
    locked = client.post(SIGN_IN, {"username": "mara", "password": PASSWORD}, HTTP_X_FORWARDED_FOR="198.51.100.7")
    assert locked.status_code == 429
    other = client.post(SIGN_IN, {"username": "mara", "password": PASSWORD}, HTTP_X_FORWARDED_FOR="198.51.100.8")
    assert other.status_code == 302


@pytest.mark.parametrize(
    ("forwarded", "address"),
    [
        ("198.51.100.7:49152", "198.51.100.7"),
        ("[2001:db8::7]:49152", "2001:db8::7"),
        ("[2001:db8::7]", "2001:db8::7"),
        ("2001:db8::7", "2001:db8::7"),
        ("unknown", None),
    ],
)
def test_port_is_stripped_from_the_forwarded_client_address(
    settings: object, forwarded: str, address: str | None
) -> None:
    settings.WARREN_PROXIES = 1
    request = RequestFactory().get("/", headers={"X-Forwarded-For": forwarded})
    assert get_client_ip_address(request) == address


def test_password_reset_lifts_the_lockout(client: Client) -> None:
    user = make_user("mara")
    for _ in range(settings.AXES_FAILURE_LIMIT):
        try_sign_in(client, password="wrong")
    password = members.reset_password(user)
    assert try_sign_in(client, password=password).status_code == 302


def test_failed_attempt_does_not_store_the_password(client: Client) -> None:
    try_sign_in(client, "mara", "hunter2hunter2")
    assert "hunter2" not in str(list(AccessAttempt.objects.values()))


def test_sign_out_requires_post(client: Client) -> None:
    client.force_login(make_user("mara"))
    assert client.get("/account/sign-out").status_code == 302
    assert signed_in(client)
    strict = Client(enforce_csrf_checks=True)
    strict.cookies = client.cookies
    assert strict.post("/account/sign-out").status_code == 403
    assert client.post("/account/sign-out").url == SIGN_IN
    assert not signed_in(client)


def test_anonymous_htmx_request_redirects_the_whole_page(client: Client) -> None:
    answer = client.get(
        "/settings/members/matches",
        headers={"HX-Request": "true", "HX-Current-URL": "http://testserver/settings/members/3?a=b"},
    )
    assert answer.status_code == 401
    assert answer.headers["HX-Redirect"] == f"{SIGN_IN}?next=/settings/members/3%3Fa%3Db"


def test_post_with_an_expired_session_redirects_to_the_referrer(client: Client) -> None:
    there = {"Referer": "http://testserver/settings/members/3"}
    assert client.post("/settings/members/3/reset", headers=there).url == f"{SIGN_IN}?next=/settings/members/3"
    other = {"Referer": "http://evil.example/x"}
    assert client.post("/settings/members/3/reset", headers=other).url == SIGN_IN


def test_first_administrator_is_prompted_to_change_the_password(client: Client) -> None:
    User.objects.filter(pk=make_user("mara", Role.ADMINISTRATOR).pk).update(should_change_password=True)
    try_sign_in(client)
    assert "Change it" in read_html(client.get(reverse("accounts:tokens")))


@pytest.mark.parametrize(
    ("seconds", "words"), [(0, "0 s"), (59, "59 s"), (60, "1 min"), (61, "2 min"), (900, "15 min")]
)
def test_lockout_time_is_rounded_up(seconds: int, words: str) -> None:
    assert format_wait_time(seconds) == words
