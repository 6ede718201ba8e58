"""SASL sign-in for AMQP 0-9-1 and 1.0, with a password or token (PLAIN) or a certificate (EXTERNAL)."""

from collections.abc import Collection
from dataclasses import dataclass, field

from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.errors import build_password_refused_error
from brokers.rabbitmq.errors import ErrorKind, UnauthorizedError, truncate_as_single_line
from brokers.rabbitmq.http.client import get_bearer_token
from brokers.rabbitmq.http.sign_in_errors import build_token_rejected_error

_USE_CERTIFICATE = "“Sign in to AMQP with the client certificate”"


@dataclass(frozen=True, slots=True)
class Login:
    """The SASL mechanism and response used to sign in. `token` is set if the login uses OAuth 2."""

    mechanism: str
    response: bytes = field(repr=False)
    token: str = field(default="", repr=False)


def choose_sasl_login(address: Address, offered: Collection[str]) -> Login:
    """Return the SASL login for the broker's settings. Raises BrokerError if its mechanism isn't offered."""
    mechanism = "EXTERNAL" if address.endpoint.amqp_external else "PLAIN"
    if mechanism not in offered:
        raise _build_unsupported_mechanism_error(address, mechanism, offered)
    if address.endpoint.amqp_external:
        return Login(mechanism, b"")
    # RabbitMQ accepts an OAuth 2 token as the password.
    token = get_bearer_token(address.endpoint.with_management_user())
    return Login(mechanism, f"\0{address.username}\0{token or address.password}".encode(), token)


def build_login_refused_error(address: Address, login: Login, reason: str) -> UnauthorizedError:
    if login.token:
        return build_token_rejected_error(address.host_and_port, login.token)
    if login.mechanism == "PLAIN":
        return build_password_refused_error(address.host_and_port, address.username, reason)
    return UnauthorizedError(
        ErrorKind.UNAUTHORISED,
        f"{address.host_and_port} refused the AMQP login with the client certificate.",
        "RabbitMQ needs a user that is named after the certificate: by default its distinguished name, or its common "
        "name if ssl_cert_login_from = common_name. The broker's log shows the name that it tried.",
    )


def _build_unsupported_mechanism_error(address: Address, mechanism: str, offered: Collection[str]) -> UnauthorizedError:
    if mechanism == "EXTERNAL":
        remedy = (
            "The broker needs the rabbitmq_auth_mechanism_ssl plugin, EXTERNAL in auth_mechanisms, and "
            f"ssl_options.verify = verify_peer. To use a password instead, clear {_USE_CERTIFICATE}."
        )
    elif "EXTERNAL" in offered or not offered:
        remedy = f"In the broker settings, enter a client certificate and select {_USE_CERTIFICATE}."
    else:
        remedy = "Add PLAIN to the broker's auth_mechanisms."
    what = "certificate" if mechanism == "EXTERNAL" else "password"
    others = f" It offers only {truncate_as_single_line(', '.join(sorted(offered)), 100)}." if offered else ""
    detail = f"{address.host_and_port} does not offer {what} sign-in ({mechanism}).{others}"
    return UnauthorizedError(ErrorKind.UNAUTHORISED, detail, remedy)
