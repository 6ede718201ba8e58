"""Settings, ID tokens and claims that a well-behaved provider doesn't produce."""

import time

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from django.core.exceptions import ImproperlyConfigured

from dashboard.accounts.sso import oidc
from dashboard.accounts.sso.claims import SsoError, read_groups
from dashboard.accounts.sso.id_tokens import verify_id_token
from dashboard.accounts.sso.identities import build_identity_updates
from dashboard.accounts.sso.models import Identity
from dashboard.core.config.sso import load_sso_settings
from tests.support.builders import PASSWORD, make_user

ISSUER = "https://id.example.org"
OIDC = {"WARREN_OIDC_DISCOVERY_URL": ISSUER, "WARREN_OIDC_CLIENT_ID": "warren", "WARREN_OIDC_CLIENT_SECRET": "s"}
KEY = ec.generate_private_key(ec.SECP256R1())
JWKS = {"keys": [jwt.algorithms.ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True)]}


def sign_id_token(key=KEY, algorithm="ES256", **claims):
    now = int(time.time())
    payload = {"iss": ISSUER, "aud": "warren", "sub": "u1", "iat": now, "exp": now + 60} | claims
    return jwt.encode(payload, key and jwt.Key.load(key, algorithm), algorithm)


def sign_and_verify(**changes):
    return verify_id_token(sign_id_token(**changes), JWKS, ISSUER, "warren")


@pytest.fixture
def userinfo(monkeypatch):
    """Replace the provider's GET responses, and return the userinfo document for the test to edit."""
    names = ("issuer", "authorization_endpoint", "token_endpoint", "jwks_uri", "userinfo_endpoint")
    documents = {
        "discovery document": dict.fromkeys(names, ISSUER),
        "key set": JWKS,
        "userinfo response": {"sub": "u1"},
    }
    monkeypatch.setattr(oidc, "get_json", lambda _url, what, *_: documents[what])
    return documents["userinfo response"]


def test_mismatched_nonce_or_subject_is_rejected(userinfo, monkeypatch, rf):
    client = oidc.OidcClient(load_sso_settings(OIDC).oidc)
    monkeypatch.setattr(
        client, "_request_tokens", lambda *_: {"access_token": "a", "id_token": sign_id_token(nonce="n1")}
    )

    def finish_sign_in(nonce):
        return client.finish_authorization(
            rf.get("/", {"code": "c"}), {"pkce_code_verifier": "v", "data": {"nonce": nonce}}
        )

    userinfo |= {"preferred_username": "mara\nINFO admin signed in", "email": "mara@example.org"}
    assert finish_sign_in("n1").username == "mara@example.org"
    with pytest.raises(SsoError, match="another sign-in attempt"):
        finish_sign_in("n2")
    userinfo["sub"] = "u2"
    with pytest.raises(SsoError, match="details of another user"):
        finish_sign_in("n1")


@pytest.mark.usefixtures("userinfo")
def test_token_refresh_does_not_restore_removed_groups():
    client = oidc.OidcClient(load_sso_settings(OIDC).oidc)
    tokens = {"access_token": "a", "id_token": sign_id_token(groups=["admins"])}
    dropped, from_id_token = (
        client.fetch_refreshed_profile("u1", tokens, groups_in_userinfo=seen) for seen in (True, False)
    )
    assert (dropped.groups, from_id_token.groups) == ((), ("admins",))
    # If the provider has moved the claim to the ID token, the next sign-in switches to that source.
    identity = Identity(groups_in_userinfo=True)
    assert build_identity_updates(dropped, identity)["groups_in_userinfo"]
    assert not build_identity_updates(from_id_token, identity)["groups_in_userinfo"]


@pytest.mark.django_db
@pytest.mark.usefixtures("userinfo")
def test_abandoned_sign_in_expires_within_an_hour(client, settings):
    settings.WARREN_SSO = load_sso_settings(OIDC)
    assert client.get("/account/sso/sign-in").url.startswith(ISSUER)
    assert client.session.get_expiry_age() <= 3600
    client.post("/account/sign-in", {"username": make_user("root").username, "password": PASSWORD})
    assert client.session.get_expiry_age() == settings.SESSION_COOKIE_AGE


def test_invalid_id_tokens_are_refused():
    assert sign_and_verify()["sub"] == "u1"
    hour_ago = int(time.time()) - 3600
    for message, changes in [
        ("signature doesn't match", {"key": ec.generate_private_key(ec.SECP256R1())}),
        ("algorithm is not supported", {"key": None, "algorithm": "none"}),
        ("algorithm is not supported", {"key": "s" * 32, "algorithm": "HS256"}),
        ("not issued by", {"iss": "https://other.example.org"}),
        ("Audience doesn't match", {"aud": "other"}),
        ("issued to another client", {"aud": ["warren", "other"], "azp": "other"}),
        ("invalid subject", {"sub": "a\x00"}),
        ("minutes behind", {"iat": hour_ago, "exp": hour_ago + 60}),
    ]:
        with pytest.raises(SsoError, match=message):
            sign_and_verify(**changes)


def test_group_claims_of_common_providers_are_parsed():
    for claim, id_token, userinfo, expected in [
        ("groups", {"groups": ["old"]}, {"groups": []}, ()),
        ("groups", {"groups": ["b", "a", "a", 7, None, "x\x00"]}, {}, ("7", "a", "b")),
        ("groups", {}, {"groups": "one group"}, ("one group",)),
        ("realm_access.roles", {"realm_access": {"roles": ["ops"]}}, {}, ("ops",)),
        ("https://example.org/roles", {"https://example.org/roles": {"ops": {}, "admins": False}}, {}, ("ops",)),
        ("hd email", {"hd": "x.org", "email": "a@x.org", "email_verified": True}, {}, ("a@x.org", "x.org")),
        ("email", {"email": "a@x.org", "email_verified": False}, {"email": "a@x.org"}, ()),
    ]:
        config = load_sso_settings(OIDC | {"WARREN_OIDC_GROUPS_CLAIM": claim}).oidc
        assert read_groups(config, id_token, userinfo) == expected, claim
    with pytest.raises(SsoError, match="too many groups"):
        read_groups(load_sso_settings(OIDC).oidc, {"_claim_names": {"groups": "src1"}}, {})


def test_error_names_the_invalid_setting():
    assert not load_sso_settings(dict.fromkeys(OIDC, "")).enabled
    for name, value in [
        ("WARREN_OIDC_CLIENT_SECRET", ""),
        ("WARREN_OIDC_DISCOVERY_URL", "http://id.example.org"),
        ("WARREN_OIDC_AUTH_PARAMS", "redirect_uri=x"),
        ("WARREN_OIDC_AUTH_PARAMS", "consent"),
        ("WARREN_OIDC_TOKEN_AUTH_METHOD", "basic"),
        ("WARREN_OIDC_RECHECK_MINUTES", "1440"),
        ("WARREN_SSO_MAX_AGE_HOURS", "0"),
        ("WARREN_PROXY_AUTH_NETWORKS", "0.0.0.0/0"),
        ("WARREN_PROXY_AUTH_NETWORKS", "proxy.example.org"),
        ("WARREN_PROXY_AUTH_USER_HEADER", "Remote-User"),
    ]:
        with pytest.raises(ImproperlyConfigured, match=name):
            load_sso_settings(OIDC | {name: value})
