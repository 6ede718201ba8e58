"""The members pages, which only global administrators can use."""

import pytest
from django.test import Client
from pytest_django import DjangoAssertNumQueries

from brokers.registry import slots
from brokers.registry.slots import ObjectName
from dashboard.accounts import tokens
from dashboard.accounts.grant_labels import describe_grant
from dashboard.accounts.models import ApiToken, AuditEntry, Grant, Permission, Role, User
from dashboard.accounts.rights import load_rights
from dashboard.accounts.views import members as users
from tests.support.builders import PASSWORD, make_broker, make_user
from tests.support.cases import all_cases
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db


@pytest.fixture
def admin(client: Client) -> User:
    user = make_user("mara", Role.ADMINISTRATOR)
    client.force_login(user)
    return user


def describe_user_grants(user: User) -> list[str]:
    return sorted(describe_grant(grant) for grant in Grant.objects.filter(user=user))


@pytest.mark.gate
def test_members_pages_require_a_global_administrator(client: Client) -> None:
    broker = make_broker()
    other = make_user("other", Role.ADMINISTRATOR)
    _, token = tokens.create_token(other, "ci")
    grant = other.grants.get()
    here = f"/settings/members/{other.pk}"
    gets = ["/settings/members", "/settings/members/add", "/settings/members/matches", here, f"{here}/remove"]
    posts = [
        "/settings/members/add",
        f"{here}/grants",
        f"{here}/grants/{grant.pk}/messages",
        f"{here}/grants/{grant.pk}/withdraw",
        f"{here}/reset",
        f"{here}/active",
        f"{here}/remove",
        f"{here}/tokens/{token.pk}/revoke",
    ]
    for user in (
        make_user("v", Role.VIEWER),
        make_user("o", Role.OPERATOR),
        make_user("b", (Role.ADMINISTRATOR, broker)),
    ):
        client.force_login(user)
        for address in gets:
            answer = client.get(address)
            assert answer.status_code == 403
            assert "This requires the administrator role on all brokers" in read_html(answer)
        for address in posts:
            data = {"name": "other", "username": "new", "role": "viewer"}
            assert client.post(address, data).status_code == 403
    assert User.objects.count() == 4
    assert Grant.objects.filter(user=other).exists()
    assert ApiToken.objects.exists()


def test_list_shows_members_with_their_roles(client: Client, admin: User) -> None:
    shop = make_broker("shop-prod-eu")
    make_user("noor", (Role.OPERATOR, shop, "tenant-*"), (Role.VIEWER, shop))
    make_user("idle")
    page = read_html(client.get("/settings/members"))
    assert "operator on shop-prod-eu, vhosts tenant-*" in page
    assert "viewer on shop-prod-eu" in page
    assert "administrator on all brokers" in page
    assert '<span class="t3">None</span>' in page
    filtered = read_html(client.get("/settings/members?q=NOO"))
    assert "noor" in filtered
    assert ">idle<" not in filtered
    assert "No members match" in read_html(client.get("/settings/members", {"q": "<x>"}))
    names = [row["person"].username for row in client.get("/settings/members?sort=-name").context["listed"]]
    assert names == ["noor", "mara", "idle"]
    assert client.get("/settings/members?sort=password&page=abc").status_code == 200


def test_members_who_never_signed_in_sort_as_oldest(client: Client, admin: User) -> None:
    make_user("idle")
    for sort, expected in (("-seen", ["mara", "idle"]), ("seen", ["idle", "mara"])):
        page = client.get(f"/settings/members?sort={sort}")
        assert [row["person"].username for row in page.context["listed"]] == expected
    # PostgreSQL would sort nulls first by default.
    assert "NULLS LAST" in str(User.objects.order_by(users.SORTS["-seen"]).query)


def test_adding_a_member_shows_the_password_once(client: Client, admin: User) -> None:
    shop = make_broker("shop")
    answer = client.post(
        "/settings/members/add",
        {
            "username": "ines",
            "role": "operator",
            "broker": str(shop.pk),
            "vhost_pattern": "tenant-*",
            "credential": "password",
        },
    )
    password = answer.context["password"]
    assert password in read_html(answer)
    assert "no-store" in answer.headers["Cache-Control"]
    ines = User.objects.get(username="ines")
    assert ines.check_password(password)
    assert describe_user_grants(ines) == ["operator on shop, vhosts tenant-*"]
    assert password not in read_html(client.get(f"/settings/members/{ines.pk}"))
    entry = AuditEntry.objects.get()
    assert (entry.who, entry.action, entry.subject, entry.outcome) == ("mara", "user.add", "ines", "done")
    assert password not in str(AuditEntry.objects.values().get())


@all_cases(
    ("form", "detail"),
    [
        ({"username": ""}, "Enter a username."),
        ({"username": "MARA"}, "A member named MARA already exists."),
        ({"username": "<script>"}, "only alphanumeric characters and @ . + - _"),
        ({"vhost_pattern": "x*"}, "Choose a broker, or leave the vhost pattern blank."),
        ({"broker": "999"}, "This broker no longer exists."),
        ({"role": "root"}, "root is not one of the available choices"),
        ({"may": "look"}, "Viewers can&#x27;t have these permissions. Clear them or choose the operator role."),
        ({"may": "read", "role": "operator"}, "read is not one of the available choices"),
    ],
)
def test_invalid_form_adds_no_member(client: Client, admin: User, form: dict[str, str], detail: str) -> None:
    answer = client.post(
        "/settings/members/add", {"username": "ines", "role": "viewer", "credential": "password", **form}
    )
    assert answer.status_code == 422
    assert detail in read_html(answer)
    assert User.objects.count() == 1


def test_preview_lists_the_vhosts_matching_a_pattern(client: Client, admin: User) -> None:
    shop = make_broker("shop")
    slots.assign_object_ids(shop, "vhost", [ObjectName("", name) for name in ("/", "tenant-<b>", "tenant-b")], 1)
    asked = {"broker": str(shop.pk), "vhost_pattern": "tenant-*"}
    part = read_html(client.get("/settings/members/matches", asked))
    assert "Currently matches 2 of 3 vhosts on shop" in part
    assert "<code>tenant-&lt;b&gt;</code>" in part
    assert "<html" not in part
    noor = make_user("noor")
    for address in (f"/settings/members/{noor.pk}/grants", "/settings/members/add"):
        shown = client.post(address, {"username": "new", "role": "viewer", "preview": "1", **asked})
        assert "Currently matches 2 of 3 vhosts on shop" in read_html(shown)
    assert not describe_user_grants(noor)
    assert User.objects.count() == 2
    for odd in ({}, {"broker": "x"}, {"broker": "999", "vhost_pattern": "*"}, {"vhost_pattern": "*"}):
        assert "Currently matches" not in read_html(client.get("/settings/members/matches", odd))


def test_roles_can_be_granted_replaced_and_withdrawn(client: Client, admin: User) -> None:
    shop, noor = make_broker("shop"), make_user("noor")
    here = f"/settings/members/{noor.pk}"
    scope = {"broker": str(shop.pk), "vhost_pattern": "[[]x]\u202e<i>*"}
    assert client.post(f"{here}/grants", {"role": "viewer", **scope}).status_code == 302
    assert client.post(f"{here}/grants", {"role": "operator", **scope}).status_code == 302
    assert describe_user_grants(noor) == ["operator on shop, vhosts [[]x]\u202e<i>*"]
    page = read_html(client.get(here))
    assert "&lt;i&gt;" in page
    assert "<i>" not in page
    client.post(f"{here}/grants/{noor.grants.get().pk}/withdraw")
    assert describe_user_grants(noor) == []
    assert list(AuditEntry.objects.values_list("action", "outcome")) == [
        ("user.withdraw", "done"),
        ("user.grant", "done"),
        ("user.grant", "done"),
    ]


def test_operator_message_permissions_can_be_changed(client: Client, admin: User) -> None:
    noor = make_user("noor")
    here = f"/settings/members/{noor.pk}"
    client.post(f"{here}/grants", {"role": "operator", "may": ["look", "replay"]})
    assert describe_user_grants(noor) == ["operator on all brokers (can peek at and replay messages)"]
    switches = client.get(here).context["grants"][0]["switches"]
    assert [one["value"] for one in switches if one["on"]] == ["look", "replay"]
    row = noor.grants.get()
    said = read_html(client.post(f"{here}/grants/{row.pk}/messages", {"may": ["purge"]}, follow=True))
    assert "noor is operator on all brokers (can purge messages)." in said
    refused = client.post(f"{here}/grants/{row.pk}/messages", {"may": "read"})
    assert refused.status_code == 422
    assert "Select a valid choice. read is not" in refused.context["problem"]
    assert load_rights(noor).has_permission(Permission.PURGE)
    assert not load_rights(noor).has_permission(Permission.PEEK)
    entry = AuditEntry.objects.first()
    assert entry is not None
    assert (entry.action, entry.subject, entry.outcome) == ("user.grant", "noor", "done")
    assert entry.intent == {"grant": "operator on all brokers (can purge messages)"}


def test_message_permissions_are_rejected_for_viewers(client: Client, admin: User) -> None:
    noor = make_user("noor", Role.VIEWER)
    answer = client.post(f"/settings/members/{noor.pk}/grants/{noor.grants.get().pk}/messages", {"may": "look"})
    assert answer.status_code == 409
    assert "Someone else just changed this role." in read_html(answer)
    assert client.get(f"/settings/members/{noor.pk}").context["grants"][0]["switches"] is None
    assert not noor.grants.get().extra_permissions


def test_grant_of_another_member_returns_404(client: Client, admin: User) -> None:
    noor, ines = make_user("noor", Role.VIEWER), make_user("ines")
    assert client.post(f"/settings/members/{ines.pk}/grants/{noor.grants.get().pk}/withdraw").status_code == 404
    assert describe_user_grants(noor) == ["viewer on all brokers"]


def test_removing_the_last_administrator_shows_an_error(client: Client, admin: User) -> None:
    here = f"/settings/members/{admin.pk}"
    for address, data in (
        (f"{here}/grants", {"role": "viewer"}),
        (f"{here}/grants/{admin.grants.get().pk}/withdraw", {}),
        (f"{here}/active", {"active": "0"}),
        (f"{here}/remove", {"name": "mara"}),
    ):
        answer = client.post(address, data)
        assert answer.status_code == 409
        assert "Give this role to another member who has a password first." in read_html(answer)
    assert describe_user_grants(admin) == ["administrator on all brokers"]
    assert set(AuditEntry.objects.values_list("outcome", flat=True)) == {"refused"}


def test_member_can_be_deactivated_and_reactivated(client: Client, admin: User) -> None:
    noor = make_user("noor", Role.VIEWER)
    text, _ = tokens.create_token(noor, "ci")
    theirs = Client()
    theirs.force_login(noor)
    client.post(f"/settings/members/{noor.pk}/active", {"active": "0"})
    assert theirs.get("/account/tokens").status_code == 302
    assert tokens.authenticate_token(text) is None
    assert "Deactivated" in read_html(client.get(f"/settings/members/{noor.pk}"))
    client.post(f"/settings/members/{noor.pk}/active", {"active": "1"})
    noor.refresh_from_db()
    assert noor.is_active
    assert tokens.authenticate_token(text) is None


def test_password_reset_issues_a_temporary_password(client: Client, admin: User) -> None:
    noor = make_user("noor")
    theirs = Client()
    theirs.force_login(noor)
    answer = client.post(f"/settings/members/{noor.pk}/reset")
    password = answer.context["password"]
    assert "no-store" in answer.headers["Cache-Control"]
    noor.refresh_from_db()
    assert noor.check_password(password)
    assert not noor.check_password(PASSWORD)
    assert noor.must_change_password
    assert theirs.get("/account/tokens").url.startswith("/account/sign-in")
    assert client.post(f"/settings/members/{admin.pk}/reset").url == "/account/password"


def test_removing_a_member_requires_the_typed_name(client: Client, admin: User) -> None:
    noor = make_user("noor", Role.VIEWER)
    tokens.create_token(noor, "ci")
    asked = read_html(client.get(f"/settings/members/{noor.pk}/remove"))
    assert "1 role</b>" in asked
    assert "1 token</b>" in asked
    assert client.post(f"/settings/members/{noor.pk}/remove", {"name": "Noor"}).status_code == 422
    assert User.objects.filter(username="noor").exists()
    assert client.post(f"/settings/members/{noor.pk}/remove", {"name": "noor"}).status_code == 302
    assert not User.objects.filter(username="noor").exists()
    assert client.get(f"/settings/members/{noor.pk}").status_code == 404


def test_administrator_can_revoke_a_members_token(client: Client, admin: User) -> None:
    noor = make_user("noor")
    text, row = tokens.create_token(noor, "ci")
    assert client.post(f"/settings/members/{admin.pk}/tokens/{row.pk}/revoke").status_code == 404
    client.post(f"/settings/members/{noor.pk}/tokens/{row.pk}/revoke")
    assert tokens.authenticate_token(text) is None


def test_account_forms_require_a_csrf_token(admin: User) -> None:
    strict = Client(enforce_csrf_checks=True)
    strict.force_login(admin)
    noor = make_user("noor", Role.VIEWER)
    here = f"/settings/members/{noor.pk}"
    for address in ("/settings/members/add", f"{here}/grants", f"{here}/reset", f"{here}/active", f"{here}/remove"):
        assert strict.post(address, {"name": "noor"}).status_code == 403
    for address in ("/account/password", "/account/tokens"):
        assert strict.post(address, {"name": "x", "lifetime": "30"}).status_code == 403
    assert not AuditEntry.objects.exists()


def test_action_urls_redirect_get_requests(client: Client, admin: User) -> None:
    for act in ("grants", "reset", "active", "grants/1/messages", "grants/1/withdraw", "tokens/1/revoke"):
        assert client.get(f"/settings/members/{admin.pk}/{act}").url == f"/settings/members/{admin.pk}"


@pytest.mark.usefixtures("without_problem_badge")
def test_query_count_does_not_grow_with_members(
    client: Client, admin: User, django_assert_max_num_queries: DjangoAssertNumQueries
) -> None:
    shop = make_broker("shop")
    slots.assign_object_ids(shop, "vhost", [ObjectName("", f"tenant-{number}") for number in range(40)], 1)
    for number in range(30):
        noor = make_user(f"noor-{number}", Role.VIEWER, (Role.OPERATOR, shop, f"tenant-{number}"))
        tokens.create_token(noor, "ci")
    client.get("/settings/members")
    with django_assert_max_num_queries(USERS):
        client.get("/settings/members")
    with django_assert_max_num_queries(PERSON):
        client.get(f"/settings/members/{noor.pk}")


# Session, user, permissions, count, members, grants with brokers; five for single sign-on; at most four for the layout.
USERS = 15
# Session, user, permissions, the member, grants, matching vhosts, tokens, broker choices; the layout.
PERSON = 12
