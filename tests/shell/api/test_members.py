"""The API for members, grants, invitations and service accounts."""

import pytest
from django.test import Client

from dashboard.accounts import tokens
from dashboard.accounts.models import AuditEntry, Role, User
from tests.shell.api.conftest import Api, make_api_client
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


def test_service_account_can_be_managed_through_the_api(admin: Api) -> None:
    shop = make_broker("shop")
    make_broker("other")
    body = {"username": "ci", "kind": "service", "grant": {"role": "viewer", "broker_id": shop.pk}}
    created = admin.call("POST", "/members", body).json()
    path = f"/members/{created['id']}"
    assert created["invitation_url"] is None
    token = admin.call("POST", f"{path}/tokens", {"name": "deploy"}).json()
    script = Api(None, token["token"], Client())
    assert [broker["name"] for broker in script.get("/brokers")["items"]] == ["shop"]
    assert token["token"] not in str(admin.get(f"{path}/tokens")) + str(list(AuditEntry.objects.values()))

    grant = admin.call("POST", f"{path}/grants", {"role": "operator", "broker_id": shop.pk, "permissions": ["purge"]})
    assert admin.get("/members?kind=service&q=C")["items"][0]["grants"] == [grant.json()]
    assert admin.status(f"{path}/grants/{grant.json()['id']}", "DELETE") == 204
    assert script.get("/brokers")["items"] == []
    assert admin.status(f"{path}/invitation", "POST") == 409
    assert admin.status(f"{path}/tokens/{token['id']}", "DELETE") == 204
    assert script.status("/brokers") == 401
    assert admin.call("PATCH", path, {"active": False}).json()["active"] is False
    assert admin.status(f"{path}/tokens", "POST", {"name": "late"}) == 409
    assert (admin.status(path, "DELETE"), admin.status(path)) == (204, 404)


def test_last_local_administrator_is_kept(admin: Api) -> None:
    for name, kind in (("ci", "service"), ("invited", "local")):
        body = {"username": name, "kind": kind, "grant": {"role": "administrator"}}
        assert admin.status("/members", "POST", body) == 201
    path = f"/members/{admin.user.pk}"
    assert admin.status(path, "DELETE") == 409
    assert admin.status(path, "PATCH", {"active": False}) == 409
    assert admin.status(f"{path}/grants", "POST", {"role": "viewer"}) == 409
    assert admin.status(f"{path}/tokens", "POST", {"name": "not a service account"}) == 409


def test_invalid_members_are_not_created(admin: Api) -> None:
    for status, field, body in [
        (409, "username", {"username": "ROOT"}),
        (422, "username", {"username": "a b"}),
        (422, "kind", {"kind": "oidc"}),
        (422, "broker_id", {"grant": {"role": "viewer", "broker_id": 999}}),
        (422, "vhost_pattern", {"grant": {"role": "viewer", "vhost_pattern": "a*"}}),
        (422, "permissions", {"grant": {"role": "viewer", "permissions": ["purge"]}}),
        (422, "permissions", {"grant": {"role": "operator", "permissions": ["everything"]}}),
    ]:
        response = admin.call("POST", "/members", {"username": "new"} | body)
        assert response.status_code == status, body
        assert field in str(response.json()["errors"].keys()), body
    assert User.objects.count() == 1


def test_endpoints_require_an_administrator_of_all_brokers(admin: Api) -> None:
    shop = make_broker("shop")
    member = f"/members/{admin.user.pk}"
    limited_token = tokens.create_token(admin.user, "shop only", broker=shop)[0]
    for caller in (
        make_api_client(make_user("shop-admin", (Role.ADMINISTRATOR, shop))),
        Api(None, limited_token, Client()),
    ):
        for method, path, body in [
            *(
                ("GET", path, None)
                for path in ("/members", member, f"{member}/tokens", "/sso/mappings", "/sso/preview")
            ),
            *(
                ("DELETE", path, None)
                for path in (member, f"{member}/grants/1", f"{member}/tokens/1", "/sso/mappings/1")
            ),
            ("POST", "/members", {"username": "root"}),
            ("PATCH", member, {"active": False}),
            ("POST", f"{member}/grants", {"role": "viewer", "broker_id": shop.pk}),
            ("POST", f"{member}/invitation", None),
            ("POST", f"{member}/tokens", {"name": "x"}),
            ("POST", "/sso/mappings", {"group": "x", "role": "viewer"}),
        ]:
            assert caller.status(path, method, body) == 403, (method, path)
