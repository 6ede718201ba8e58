"""Group mappings and their preview, on the settings page and in the API."""

import pytest

from brokers.teams.models import Team
from dashboard.accounts.models import AuditEntry, Role
from dashboard.accounts.sso.claims import Profile
from dashboard.accounts.sso.identities import get_or_create_authorized_member
from tests.accounts.sso.helpers import list_roles, map_role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db


def test_page_saves_previews_and_deletes_mappings():
    shop, team = make_broker("shop"), Team.objects.create(name="Payments")
    client = signed_in(make_user("root", Role.ADMINISTRATOR))
    form = Page.open(client, "/settings/members").follow("Map group to role…")
    assert "Enter a group." in form.press("Save mapping", group=" ").text
    page = form.press("Save mapping", group="pay", role="operator", broker=shop.pk, vhost_pattern="p-*", may="replay")
    page.follow("Map group to team…").press("Save mapping", group="pay", team=team.pk)
    mara = get_or_create_authorized_member(Profile("https://id.example.org", "u1", "mara", ("pay", "<b>")))

    text = Page.open(client, "/settings/members", member="mara").text
    assert "Operator on shop, vhosts p-* (can replay messages) From the group pay Team Payments" in text
    assert "Groups without a mapping: <b>" in text
    text = Page.open(client, "/settings/members", groups="PAY\nother").text
    assert "This user can't sign in" in text
    assert "“PAY” doesn't match “pay”" in text
    assert "From the group pay" in Page.open(client, f"/settings/members/{mara.pk}").text
    refused = client.post(f"/settings/members/{mara.pk}/grants/{mara.grants.get().pk}/withdraw")
    assert refused.status_code == 409
    assert "can&#x27;t have a password" in client.post(f"/settings/members/{mara.pk}/reset", follow=True).text

    confirmation = Page.open(client, f"/settings/sso/mappings/{shop.group_mappings.get().pk}/delete")
    assert "1 member will be signed out" in confirmation.text
    confirmation.press("Delete mapping")
    assert (list_roles("mara"), mara.teams.count()) == ([], 0)
    assert AuditEntry.objects.filter(action__startswith="sso.mapping.", who="root", outcome="done").count() == 3


def test_api_replaces_an_existing_mapping():
    api, team = make_api_client(make_user("root", Role.ADMINISTRATOR)), Team.objects.create(name="Payments")
    first = map_role("ops", Role.VIEWER)
    get_or_create_authorized_member(Profile("https://id.example.org", "u1", "mara", ("ops",)))
    saved = api.call("POST", "/sso/mappings", {"group": "ops", "role": "operator", "permissions": ["look"]}).json()
    assert saved["id"] == first.pk
    assert list_roles("mara") == ["operator on all brokers (can peek at messages)"]
    assert api.status("/sso/mappings", "POST", {"group": "pay", "team_id": team.pk}) == 200
    assert api.get("/sso/preview?group=pay&group=x") == {"can_sign_in": False, "mappings": [], "unmapped_groups": ["x"]}
    assert len(api.get("/sso/preview?group=pay&group=ops")["mappings"]) == 2
    for invalid in ({}, {"role": "viewer", "team_id": team.pk}, {"team_id": 999}, {"role": "viewer", "group": "a\n"}):
        assert api.status("/sso/mappings", "POST", {"group": "ops"} | invalid) == 422, invalid
    assert api.status(f"/sso/mappings/{first.pk}", "DELETE") == 204
    assert api.get("/sso/mappings")["total"] == 1
