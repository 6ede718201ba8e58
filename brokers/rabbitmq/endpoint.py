"""A broker's URLs and credentials, parsed and validated from user input."""

import re
from base64 import b64encode
from dataclasses import dataclass, replace
from urllib.parse import SplitResult, unquote, urlsplit

from brokers.rabbitmq.errors import BadEndpointError, ErrorKind
from brokers.rabbitmq.http.oauth import OAuthClient

# The management plugin's default ports (see "Management Plugin" in RabbitMQ's documentation).
DEFAULT_PORTS = {"http": 15672, "https": 15671}
# The default AMQP ports (see "Networking").
AMQP_PORTS = {"amqp": 5672, "amqps": 5671}
_UNSAFE = re.compile(r"[\x00-\x20\x7f<>\"\\^`{|}]")
_JWT = re.compile(r"eyJ[\w.-]{16,}")
_TOKEN_EXAMPLE = "Use a URL such as https://login.example.org/oauth2/token."  # noqa: S105
_EXAMPLE = "Use a URL such as http://rabbit.example.org:15672 or https://example.org/rabbit."
_AMQP_EXAMPLE = "Use a URL such as amqp://rabbit.example.org:5672, or amqps://rabbit.example.org:5671 for TLS."
# Characters that end the credentials in a URL or are not allowed in them. If a password contains one unencoded, part of
# the password is parsed as the path, the port or the broker name.
_ENDS_CREDENTIALS = re.compile(r"[\s/?#\[\]\\]")
# A URL with complete credentials, host and port, followed by a broker name that may contain an @: `#rabbit@berlin`.
_NAMED = re.compile(r"[^\s/?#@\[\]\\]*@[^\s/?#@\[\]\\]+:\d+(/[^\s?#@]*)?#[^\s/:][^\s:]*")
_ENCODE = (
    "Percent-encode the password: %23 for #, %2F for /, %3F for ?, %40 for @, %25 for %, %20 for a space. Also "
    "use %40 for an @ in a username or path."
)


@dataclass(frozen=True, slots=True, repr=False)
class Endpoint:
    """The URLs and credentials for connecting to a broker. Raises BadEndpointError if a URL is invalid.

    - `management_url` is the management API's base URL, without credentials.
    - `username`, `password` and `token` belong to the RabbitMQ user that monitors the broker.
    - `acting_username` is an optional second user for moving messages and making changes.
    - `ca_pem` replaces the system's CA certificates. It also applies to Prometheus, unless `prometheus_ca_pem` is set.
    - `prometheus_urls` and `amqp_urls` override the URLs that are otherwise detected automatically.
    """

    management_url: str
    username: str = ""
    password: str = ""
    token: str = ""
    verify: bool = True
    ca_pem: str = ""
    client_cert_pem: str = ""
    client_key_pem: str = ""
    prometheus_urls: tuple[str, ...] = ()
    prometheus_username: str = ""
    prometheus_password: str = ""
    prometheus_ca_pem: str = ""
    acting_username: str = ""
    acting_password: str = ""
    amqp_urls: tuple[str, ...] = ()
    # Whether to sign in to AMQP with the client certificate. The management API doesn't support this.
    amqp_external: bool = False
    # OAuth 2 client credentials, instead of a password or a fixed token.
    oauth_url: str = ""
    oauth_client_id: str = ""
    oauth_client_secret: str = ""
    oauth_scope: str = ""
    oauth_parameters: str = ""
    oauth_ca_pem: str = ""

    def __post_init__(self) -> None:
        url, username, _ = parse_http_url(self.management_url)
        if username:
            raise BadEndpointError(
                ErrorKind.BAD_URL,
                "The management URL contains credentials.",
                "Enter the username and password in their own fields.",
            )
        object.__setattr__(self, "management_url", url)
        checked = tuple(parse_http_url(url, what="Prometheus URL", default_ports={})[0] for url in self.prometheus_urls)
        object.__setattr__(self, "prometheus_urls", checked)
        object.__setattr__(self, "amqp_urls", tuple(normalize_amqp_url(url) for url in self.amqp_urls))

    @property
    def oauth_client(self) -> OAuthClient | None:
        if not self.oauth_url:
            return None
        credentials = self.oauth_url, self.oauth_client_id, self.oauth_client_secret
        return OAuthClient(*credentials, self.oauth_scope, self.oauth_parameters, self.oauth_ca_pem)

    @property
    def uses_token(self) -> bool:
        """Whether the user signs in with a token, either fixed or obtained through OAuth 2."""
        return bool(self.token or self.oauth_url)

    @property
    def scheme(self) -> str:
        return urlsplit(self.management_url).scheme

    @property
    def host(self) -> str:
        """The host name or IP address, without IPv6 brackets."""
        return urlsplit(self.management_url).hostname or ""

    @property
    def port(self) -> int:
        return get_url_port(urlsplit(self.management_url))

    @property
    def address(self) -> str:
        """The `host:port` string that identifies the broker in error messages."""
        return format_host_port(self.management_url)

    def redact_secrets(self, text: str) -> str:
        """Remove this endpoint's passwords, tokens and keys from response text.

        Responses can contain them because a proxy may echo request headers, for example in an error page.
        """
        pair = b64encode(f"{self.username}:{self.password}".encode()).decode()
        own = b64encode(f"{self.prometheus_username}:{self.prometheus_password}".encode()).decode()
        passwords = (self.password, self.prometheus_password, self.acting_password, self.oauth_client_secret)
        for secret in (pair, own, self.token, *passwords, self.client_key_pem.strip()):
            # A password that equals the username, as guest's does, is not a secret.
            if secret and secret not in {self.username, self.prometheus_username, self.acting_username}:
                text = text.replace(secret, "…")
        return _JWT.sub("…", text) if self.oauth_url else text

    def with_prometheus_credentials(self) -> Endpoint:
        """Return a copy of this endpoint that uses the credentials and CA certificate for Prometheus.

        The copy keeps the TLS client certificate, which is safe to present to any server.
        """
        return replace(
            self,
            username=self.prometheus_username,
            password=self.prometheus_password,
            token="",
            oauth_url="",
            ca_pem=self.prometheus_ca_pem or self.ca_pem,
        )

    def with_management_user(self) -> Endpoint:
        """Return a copy that signs in as `acting_username`, or this endpoint itself if no such user is configured."""
        if not self.acting_username:
            return self
        return replace(self, username=self.acting_username, password=self.acting_password, token="", oauth_url="")

    def __repr__(self) -> str:
        how = "token" if self.uses_token else "password" if self.password else "no password"
        return f"Endpoint({self.management_url!r}, username={self.username!r}, {how}, verify={self.verify})"


def parse_http_url(
    text: str,
    what: str = "management URL",
    default_ports: dict[str, int] | None = None,
) -> tuple[str, str, str]:
    """Normalize an HTTP or HTTPS URL, and return (URL without credentials, username, password).

    The fragment and a trailing `/api` are removed. If the URL is just `http://host`, the default management port is
    added. No port is added to any other URL.
    """
    text = text.strip()
    if not text:
        raise _build_url_error(f"The {what} is empty.")
    place = text.partition("://")[2]
    if _ENDS_CREDENTIALS.search(place.rpartition("@")[0]) and not _NAMED.fullmatch(place):
        detail = f"The {what} contains a character before the last @ that must be percent-encoded."
        raise BadEndpointError(ErrorKind.BAD_URL, detail, _ENCODE)
    parts = _split_and_validate_url(text, what)
    username, password = unquote(parts.username or ""), unquote(parts.password or "")
    if parts.query:
        raise _build_url_error(f"The {what} must not contain a query string (?…).")
    path = parts.path.rstrip("/").removesuffix("/api")
    if _UNSAFE.search(path):
        raise _build_url_error(f"The path of the {what} contains an invalid character.")
    host = bracket_ipv6(parts.hostname or "")
    ports = DEFAULT_PORTS if default_ports is None else default_ports
    port = parts.port
    if port is None and not path and parts.scheme == "http":
        port = ports.get("http")
    return f"{parts.scheme}://{host}{'' if port is None else f':{port}'}{path}", username, password


def normalize_amqp_url(text: str, what: str = "AMQP URL") -> str:
    """Return an AMQP URL as `amqp://host:port` or `amqps://host:port`. Raises BadEndpointError."""
    parts = _split_and_validate_url(text.strip(), what, tuple(AMQP_PORTS), _AMQP_EXAMPLE)
    if parts.path.strip("/") or parts.query or parts.fragment or "@" in parts.netloc:
        raise _build_url_error(
            f"The {what} must contain only a host and port. Warren adds the user and vhost.", _AMQP_EXAMPLE
        )
    return f"{parts.scheme}://{bracket_ipv6(parts.hostname or '')}:{parts.port or AMQP_PORTS[parts.scheme]}"


def validate_token_url(text: str, what: str = "token URL") -> str:
    """Validate and return an OAuth 2 token URL, which may have a query string. Raises BadEndpointError."""
    parts = _split_and_validate_url(text, what, example=_TOKEN_EXAMPLE)
    if parts.fragment or _UNSAFE.search(text):
        raise _build_url_error(f"The {what} contains an invalid character.", _TOKEN_EXAMPLE)
    return text


def split_url_list(text: str) -> list[str]:
    """Split text into URLs at whitespace, except for spaces inside a URL's password."""
    addresses: list[str] = []
    for part in re.split(r"\s+(?=[A-Za-z]+://)", text.strip()):
        pieces = part.split()
        addresses += [part] if any("@" in piece for piece in pieces[1:]) else pieces
    return addresses


def strip_credentials(text: str) -> str:
    """Return the URLs in the text, one per line, with their credentials removed."""
    return "\n".join(
        re.sub(r"^([A-Za-z]+://)?.*@", r"\1", address, flags=re.DOTALL) for address in split_url_list(text)
    )


def format_host_port(url: str) -> str:
    parts = urlsplit(url)
    return f"{bracket_ipv6(parts.hostname or '')}:{get_url_port(parts)}"


def bracket_ipv6(host: str) -> str:
    return f"[{host}]" if ":" in host else host


def get_url_port(parts: SplitResult) -> int:
    return parts.port or (443 if parts.scheme == "https" else 80)


def _split_and_validate_url(
    text: str, what: str, schemes: tuple[str, ...] = ("http", "https"), example: str = _EXAMPLE
) -> SplitResult:
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError as error:
        raise _build_url_error(f"The {what} is invalid: {_describe_url_error(error)}.", example) from None
    if parts.scheme in AMQP_PORTS and parts.scheme not in schemes:
        raise BadEndpointError(
            ErrorKind.BAD_URL,
            f"The {what} is an AMQP URL ({parts.scheme}://…).",
            "Enter the management API's URL. By default, it uses http and port 15672 on the same host.",
        )
    if parts.scheme not in schemes:
        raise _build_url_error(
            f"The {what} must start with {' or '.join(f'{scheme}://' for scheme in schemes)}.", example
        )
    host = parts.hostname or ""
    if not host:
        raise _build_url_error(f"The {what} has no host.", example)
    labels = host.removesuffix(".").split(".")
    if _UNSAFE.search(host) or "%" in host or len(host) > 253 or not all(0 < len(label) < 64 for label in labels):
        # Don't echo the host, which contains the password if the @ is missing or encoded.
        raise _build_url_error(f"The {what} has an invalid host name.", example)
    if port == 0:
        raise _build_url_error(f"The port in the {what} must not be 0.", example)
    return parts


def _describe_url_error(error: ValueError) -> str:
    # urllib's error messages quote the input, which may contain a password if the @ is missing or the port is invalid.
    text = str(error)
    if "Port" in text or "port" in text:
        return "the port is not a number from 1 to 65535"
    if "IPv6" in text or "bracket" in text.lower() or "IPv4" in text:
        return "the address in brackets is not an IPv6 address"
    return "it can't be parsed"


def _build_url_error(detail: str, example: str = _EXAMPLE) -> BadEndpointError:
    return BadEndpointError(ErrorKind.BAD_URL, detail, example)
