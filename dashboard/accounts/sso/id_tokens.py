"""Validates OpenID Connect ID tokens.

Warren doesn't rely on allauth for this, because allauth allows no clock skew, ignores the nonce, and doesn't verify the
signature in the authorization code flow.
"""

from collections.abc import Mapping
from typing import Any

import jwt

from brokers.core import clock
from dashboard.accounts.sso.claims import SsoError, is_storable_claim

CLOCK_SKEW_S = 300
_ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")


def verify_id_token(token: str, jwks: Mapping[str, Any], issuer: str, client_id: str) -> dict[str, Any]:
    """Verify an ID token's signature, issuer, audience and lifetime, and return its claims. Raises SsoError."""
    try:
        claims = _decode_token(token, jwks, client_id)
    except (jwt.ExpiredSignatureError, jwt.ImmatureSignatureError) as error:
        raise SsoError(_describe_clock_skew(token)) from error
    except jwt.PyJWTError as error:
        raise SsoError(f"The identity provider sent an invalid ID token: {str(error).rstrip('.')}.") from error
    # Google may omit the scheme.
    if claims["iss"] not in (issuer, issuer.removeprefix("https://")):
        raise SsoError(f"The ID token was not issued by {issuer}. Check WARREN_OIDC_DISCOVERY_URL.")
    if claims.get("azp", client_id) != client_id:
        raise SsoError("The ID token was issued to another client. Check WARREN_OIDC_CLIENT_ID.")
    if not is_storable_claim(claims["sub"]):
        raise SsoError("The identity provider sent an ID token with an invalid subject.")
    return claims


def _decode_token(token: str, jwks: Mapping[str, Any], client_id: str) -> dict[str, Any]:
    header = jwt.get_unverified_header(token)
    algorithm = header.get("alg")
    if algorithm not in _ALGORITHMS:
        raise SsoError("The ID token's signing algorithm is not supported. Configure the provider to use RS256.")
    for key in jwt.PyJWKSet.from_dict(dict(jwks)).keys:
        if header.get("kid") not in (None, key.key_id) or key.public_key_use == "enc":
            continue
        try:
            return jwt.decode(
                token,
                key,
                algorithms=[algorithm],
                audience=client_id,
                leeway=CLOCK_SKEW_S,
                options={"require": ["iss", "sub", "aud", "exp", "iat"]},
            )
        except jwt.InvalidSignatureError, jwt.InvalidAlgorithmError:
            # Without a key ID, each key is a candidate, including keys of another type.
            continue
    raise SsoError("The ID token's signature doesn't match any key of the identity provider.")


def _describe_clock_skew(token: str) -> str:
    ahead_s = int(jwt.decode(token, options={"verify_signature": False})["iat"]) - clock.now_s()
    minutes = round(abs(ahead_s) / 60)
    if abs(ahead_s) <= CLOCK_SKEW_S:
        return "The identity provider sent an ID token that has expired or is not valid yet."
    return (
        f"The identity provider's clock is {minutes:,} minutes {'ahead of' if ahead_s > 0 else 'behind'} Warren's "
        f"clock. The limit is {CLOCK_SKEW_S // 60} minutes. An administrator must synchronize the clocks."
    )
