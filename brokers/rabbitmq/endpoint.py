"""Where a broker is and how to sign in there, from what a person typed."""

from __future__ import annotations

import re
from base64 import b64encode
from dataclasses import dataclass, replace
from urllib.parse import SplitResult, unquote, urlsplit

from brokers.rabbitmq.errors import BadEndpointError, ErrorKind

# What management listens on when nothing is said (RabbitMQ's documentation, "Management Plugin").
DEFAULT_PORTS = {"http": 15672, "https": 15671}
# The same of AMQP ("Networking").
AMQP_PORTS = {"amqp": 5672, "amqps": 5671}
_UNSAFE = re.compile(r"[\x00-\x20\x7f<>\"\\^`{|}]")
_EXAMPLE = "Use a URL such as http://rabbit.example.org:15672 or https://example.org/rabbit."
_AMQP_EXAMPLE = "Use a URL such as amqp://rabbit.example.org:5672, or amqps://rabbit.example.org:5671 for TLS."
# Characters that end user and password in a URL, or can't stand in one: where they do, a part of the password would be
# taken for the path, the port or the broker's name.
_ENDS_CREDENTIALS = re.compile(r"[\s/?#\[\]\\]")
# Credentials, host and port are whole, and the name behind them may have an @ of its own: `#rabbit@berlin`.
_NAMED = re.compile(r"[^\s/?#@\[\]\\]*@[^\s/?#@\[\]\\]+:\d+(/[^\s?#@]*)?#[^\s/:][^\s:]*")
_ENCODE = (
    "Percent-encode the password: %23 for #, %2F for /, %3F for ?, %40 for @, %25 for %, %20 for a space. Also "
    "use %40 for an @ in a username or path."
)


@dataclass(frozen=True, slots=True, repr=False)
class Endpoint:
    """A broker's management API. Raises BadEndpointError when an address can't be used.

    `management_url` is scheme, host, port and perhaps a path prefix (a proxy's), without credentials. Either
    `username` and `password` or a bearer `token`. `ca_pem` replaces the system's authorities when it is set;
    `prometheus_urls` replaces what the broker says of its nodes' Prometheus listeners; what stands before them may want
    a sign-in of its own and have an authority of its own (empty: as for the management API). `acting_username` is the
    user that moves messages and changes things (empty: the watching one does), `amqp_urls` replace what the broker says
    of its AMQP listeners. `repr` holds no secret.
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

    def __post_init__(self) -> None:
        url, username, _ = split_url(self.management_url)
        if username:
            raise BadEndpointError(
                ErrorKind.BAD_URL,
                "The management URL contains credentials.",
                "Enter the username and password in their own fields.",
            )
        object.__setattr__(self, "management_url", url)
        checked = tuple(split_url(url, what="Prometheus URL", default_ports={})[0] for url in self.prometheus_urls)
        object.__setattr__(self, "prometheus_urls", checked)
        object.__setattr__(self, "amqp_urls", tuple(amqp_url(url) for url in self.amqp_urls))

    @property
    def scheme(self) -> str:
        """`http` or `https`."""
        return urlsplit(self.management_url).scheme

    @property
    def host(self) -> str:
        """Host name or address, without brackets."""
        return urlsplit(self.management_url).hostname or ""

    @property
    def port(self) -> int:
        """Port of the management API."""
        return port_of(urlsplit(self.management_url))

    @property
    def address(self) -> str:
        """`host:port`, as sentences name the broker."""
        return address_of(self.management_url)

    def hiding(self, text: str) -> str:
        """Return text that came from the other side with this endpoint's secrets taken out.

        What stands before a broker may give back the headers it was sent, in an error page for one.
        """
        pair = b64encode(f"{self.username}:{self.password}".encode()).decode()
        own = b64encode(f"{self.prometheus_username}:{self.prometheus_password}".encode()).decode()
        passwords = (self.password, self.prometheus_password, self.acting_password)
        for secret in (pair, own, self.token, *passwords, self.client_key_pem.strip()):
            # A password that is the user's name, as guest's is, is none.
            if secret and secret not in {self.username, self.prometheus_username, self.acting_username}:
                text = text.replace(secret, "…")
        return text

    def at_prometheus(self) -> Endpoint:
        """Return the endpoint as its nodes' Prometheus is asked: with that sign-in and authority, and no other.

        The client certificate goes along; it shows who we are and gives nothing away.
        """
        return replace(
            self,
            username=self.prometheus_username,
            password=self.prometheus_password,
            token="",
            ca_pem=self.prometheus_ca_pem or self.ca_pem,
        )

    def as_acting(self) -> Endpoint:
        """Return the endpoint with the acting user signed in; the watching one where no other was entered."""
        if not self.acting_username:
            return self
        return replace(self, username=self.acting_username, password=self.acting_password, token="")

    def __repr__(self) -> str:
        how = "token" if self.token else "password" if self.password else "no password"
        return f"Endpoint({self.management_url!r}, username={self.username!r}, {how}, verify={self.verify})"


def split_url(
    text: str,
    what: str = "management URL",
    default_ports: dict[str, int] | None = None,
) -> tuple[str, str, str]:
    """Return (URL without credentials, user name, password) of an http or https URL.

    A fragment (`/#/queues`, as copied from the official UI) and a trailing `/api` are dropped. A port that is not
    given is management's own for plain host names, and the scheme's own behind a path prefix or for https.
    """
    text = text.strip()
    if not text:
        raise _bad(f"The {what} is empty.")
    place = text.partition("://")[2]
    if _ENDS_CREDENTIALS.search(place.rpartition("@")[0]) and not _NAMED.fullmatch(place):
        sentence = f"The {what} contains a character before the last @ that must be percent-encoded."
        raise BadEndpointError(ErrorKind.BAD_URL, sentence, _ENCODE)
    parts = _split(text, what)
    username, password = unquote(parts.username or ""), unquote(parts.password or "")
    if parts.query:
        raise _bad(f"The {what} must not contain a query string (?…).")
    path = parts.path.rstrip("/").removesuffix("/api")
    if _UNSAFE.search(path):
        raise _bad(f"The path of the {what} contains an invalid character.")
    host = bracketed(parts.hostname or "")
    ports = DEFAULT_PORTS if default_ports is None else default_ports
    port = parts.port
    if port is None and not path and parts.scheme == "http":
        port = ports.get("http")
    return f"{parts.scheme}://{host}{'' if port is None else f':{port}'}{path}", username, password


def amqp_url(text: str, what: str = "AMQP URL") -> str:
    """Return an address as `amqp://host:port` or `amqps://host:port`. Raises BadEndpointError."""
    parts = _split(text.strip(), what, tuple(AMQP_PORTS), _AMQP_EXAMPLE)
    if parts.path.strip("/") or parts.query or parts.fragment or "@" in parts.netloc:
        raise _bad(f"The {what} must contain only a host and port. Warren adds the user and vhost.", _AMQP_EXAMPLE)
    return f"{parts.scheme}://{bracketed(parts.hostname or '')}:{parts.port or AMQP_PORTS[parts.scheme]}"


def addresses_in(text: str) -> list[str]:
    """Return the addresses of a text, which white space parts. One whose password has a space in it stays whole."""
    addresses: list[str] = []
    for part in re.split(r"\s+(?=[A-Za-z]+://)", text.strip()):
        pieces = part.split()
        addresses += [part] if any("@" in piece for piece in pieces[1:]) else pieces
    return addresses


def without_credentials(text: str) -> str:
    """Return addresses as typed, one a line, without what stands before the last @ of each."""
    return "\n".join(re.sub(r"^([A-Za-z]+://)?.*@", r"\1", address, flags=re.DOTALL) for address in addresses_in(text))


def address_of(url: str) -> str:
    """Return `host:port` of a URL, for sentences."""
    parts = urlsplit(url)
    return f"{bracketed(parts.hostname or '')}:{port_of(parts)}"


def bracketed(host: str) -> str:
    """Return a host as it stands in a URL: an IPv6 address in brackets."""
    return f"[{host}]" if ":" in host else host


def port_of(parts: SplitResult) -> int:
    """Return the port of a split URL, its scheme's own where none is given."""
    return parts.port or (443 if parts.scheme == "https" else 80)


def _split(text: str, what: str, schemes: tuple[str, ...] = ("http", "https"), example: str = _EXAMPLE) -> SplitResult:
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError as error:
        raise _bad(f"The {what} is invalid: {_reason(error)}.", example) from None
    if parts.scheme in AMQP_PORTS and parts.scheme not in schemes:
        raise BadEndpointError(
            ErrorKind.BAD_URL,
            f"The {what} is an AMQP URL ({parts.scheme}://…).",
            "Enter the management API's URL. By default, it uses http and port 15672 on the same host.",
        )
    if parts.scheme not in schemes:
        raise _bad(f"The {what} must start with {' or '.join(f'{scheme}://' for scheme in schemes)}.", example)
    host = parts.hostname or ""
    if not host:
        raise _bad(f"The {what} has no host.", example)
    labels = host.removesuffix(".").split(".")
    if _UNSAFE.search(host) or "%" in host or len(host) > 253 or not all(0 < len(label) < 64 for label in labels):
        # It is not repeated: where the @ is missing or encoded, the password stands in it.
        raise _bad(f"The {what} has an invalid host name.", example)
    if port == 0:
        raise _bad(f"The port in the {what} must not be 0.", example)
    return parts


def _reason(error: ValueError) -> str:
    # urllib's texts quote what was typed, which may hold a password where the @ is missing or the port is not one.
    text = str(error)
    if "Port" in text or "port" in text:
        return "the port is not a number from 1 to 65535"
    if "IPv6" in text or "bracket" in text.lower() or "IPv4" in text:
        return "the address in brackets is not an IPv6 address"
    return "it can't be parsed"


def _bad(sentence: str, example: str = _EXAMPLE) -> BadEndpointError:
    return BadEndpointError(ErrorKind.BAD_URL, sentence, example)
