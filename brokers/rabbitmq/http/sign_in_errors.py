"""Uses an OAuth 2 token's claims to explain why RabbitMQ rejected it, since RabbitMQ gives no reason."""

from brokers.core import clock
from brokers.rabbitmq.errors import ErrorKind, UnauthorizedError, quote_name
from brokers.rabbitmq.http.oauth import decode_jwt_claims, get_token_expiry


def build_token_rejected_error(where: str, token: str) -> UnauthorizedError:
    expiry = get_token_expiry(token)
    if expiry is not None and expiry <= clock.now():
        detail = f"The token for {where} expired on {expiry:%Y-%m-%d at %H:%M} UTC."
        remedy = "Enter a new token, or use OAuth 2 client credentials so that Warren renews the token."
        return UnauthorizedError(ErrorKind.UNAUTHORISED, detail, remedy, status=401)
    audience = decode_jwt_claims(token).get("aud")
    names = ", ".join(map(str, audience)) if isinstance(audience, list) else str(audience or "")
    return UnauthorizedError(
        ErrorKind.UNAUTHORISED,
        f"{where} rejected the OAuth 2 token.",
        f"Check that the token's audience{f' ({quote_name(names, 80)})' if names else ''} matches the broker's "
        "auth_oauth2.resource_server_id, and that the broker trusts the provider's signing key. The broker's log has "
        "the reason.",
        status=401,
    )
