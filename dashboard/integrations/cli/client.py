"""The client for Warren's REST API, and its remote transport."""

import itertools
import json
import re
from collections.abc import Collection, Generator, Iterator, Mapping
from functools import cached_property
from http import HTTPStatus
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, urlsplit

import requests

from brokers.core import clock
from dashboard.integrations.cli.output import CliError, Json, escape_for_terminal, print_to_stderr

# Seconds to connect and to wait for a response. A dry run or a comparison can read from the broker for minutes.
_TIMEOUT: Final = (10, 600)
_PAGE_SIZE: Final = 500
_POLL_S: Final = 0.5
_OUTAGE_S: Final = 60.0
_MAX_NAMES: Final = 20
_UNAVAILABLE: Final = frozenset({502, 503, 504})
NO_BROKERS: Final = "No brokers have been added, or you have no access to any."
_OUTCOME_UNKNOWN: Final = " The request may have been carried out. Check Warren's audit log before you try again."


class ApiError(CliError):
    """`status` is the HTTP status, or None if no response arrived. `errors` has each invalid field's message."""

    def __init__(self, message: str, status: int | None = None, errors: Mapping[str, str] | None = None) -> None:
        super().__init__(message)
        self.status, self.errors = status, errors or {}


class Client:
    """Calls the REST API at `api_url`, through the session's transport. `url` is the root of Warren's pages.

    Paths are relative to `/api/v1`. A failed request raises CliError.
    """

    def __init__(self, url: str, api_url: str, session: requests.Session) -> None:
        self.url = url
        self.api_url = api_url
        self._session = session

    def close(self) -> None:
        self._session.close()

    def get(self, path: str, **query: object) -> Json:
        return self.decode_json(self.send("GET", path, _encode_query(query)))

    def get_text(self, path: str, content_type: str, **params: Any) -> str:
        response = self.send("GET", path, _encode_query(params))
        if not response.headers.get("Content-Type", "").startswith(content_type):
            raise self._build_unexpected_response_error(response)
        return response.content.decode()

    def post(self, path: str, body: Json | bytes, **query: object) -> Json:
        """Post a JSON object, or the raw bytes of a file."""
        return self.decode_json(self.send("POST", path, _encode_query(query), body))

    def stream_json_lines(self, path: str, body: Json) -> Generator[Json]:
        """Post a JSON object, and yield each line of the response as it arrives."""
        with self.send("POST", path, [], body, stream=True) as response:
            try:
                yield from map(json.loads, filter(None, response.iter_lines(1 << 20)))
            except requests.RequestException as error:
                raise ApiError(f"The connection to {self.url} was interrupted.") from error
            except ValueError as error:
                raise self._build_unexpected_response_error(response) from error

    def get_all_pages(self, path: str, **query: object) -> list[Json]:
        return [item for page in self.iter_pages(path, **query) for item in page["items"]]

    def iter_pages(self, path: str, **query: object) -> Iterator[Json]:
        for number in itertools.count(1):
            page = self.get(path, **query, page=number, page_size=_PAGE_SIZE)
            if "items" not in page:
                raise CliError(f"{self.url} did not respond like Warren. Check the URL.")
            yield page
            if not page["next"]:
                return

    def poll_job_status(self, path: str) -> Iterator[Json]:
        """Fetch and yield a job's status repeatedly. Retry if Warren is briefly unavailable."""
        last_response, reported = clock.monotonic(), False
        while True:
            try:
                status = self.get(path)
            except ApiError as error:
                if error.status not in {None, *_UNAVAILABLE} or clock.monotonic() - last_response > _OUTAGE_S:
                    raise
                if not reported:
                    print_to_stderr(f"{error} Retrying.")
                reported = True
            else:
                last_response, reported = clock.monotonic(), False
                yield status
            clock.sleep(_POLL_S)

    @cached_property
    def brokers(self) -> list[Json]:
        """The brokers that the caller can see."""
        return self.get_all_pages("/brokers")

    @cached_property
    def broker_names(self) -> dict[int, str]:
        return {broker["id"]: broker["name"] for broker in self.brokers}

    def find_broker_id(self, name: str) -> int:
        """Return the ID of the broker with this name, or raise CliError if there is none."""
        for broker_id, known in self.broker_names.items():
            if known == name:
                return broker_id
        names = self.broker_names.values()
        hint = f"Available brokers: {_list_names(names)}." if names else NO_BROKERS
        raise CliError(f"There is no broker named {name}. {hint}")

    def warn_if_vhost_is_unknown(self, vhost: str | None, broker_id: int | None) -> None:
        """Print a warning if a vhost filter is unknown on the broker, or without `broker_id`, on every broker."""
        if not vhost:
            return
        ids = self.broker_names if broker_id is None else [broker_id]
        names = {one["name"] for pk in ids for one in self.get(f"/brokers/{pk}")["vhosts"]}
        # Before the first poll, no vhost is known.
        if names and vhost not in names:
            warning = f"There is no vhost named {vhost}. Available vhosts: {_list_names(names)}."
            print_to_stderr(f"Warning: {escape_for_terminal(warning)}")

    def send(
        self,
        method: str,
        path: str,
        params: list[tuple[str, str]],
        body: Json | bytes | None = None,
        *,
        stream: bool = False,
    ) -> requests.Response:
        is_file = isinstance(body, bytes)
        try:
            response = self._session.request(
                method,
                f"{self.api_url}{path}",
                params=params,
                data=body if is_file else None,
                json=None if is_file else body,
                headers={"Content-Type": "application/octet-stream"} if is_file else None,
                # Passed with each request, because REQUESTS_CA_BUNDLE would override the session's value.
                verify=self._session.verify,
                timeout=_TIMEOUT,
                allow_redirects=False,
                stream=stream,
            )
        except requests.RequestException as error:
            raise ApiError(self._describe_request_failure(error, method)) from error
        if response.status_code >= HTTPStatus.MULTIPLE_CHOICES:
            raise self._build_api_error(response, method)
        return response

    def decode_json(self, response: requests.Response) -> Json:
        try:
            value = response.json()
        except ValueError:
            value = None
        if not isinstance(value, dict):
            raise self._build_unexpected_response_error(response)
        return value

    def _build_unexpected_response_error(self, response: requests.Response) -> ApiError:
        return ApiError(
            f"{self.url} responded with status {response.status_code}, but not like Warren's API. Check the URL, "
            "including its path, and any proxy in front of Warren.",
            response.status_code,
        )

    def _describe_request_failure(self, error: requests.RequestException, method: str) -> str:
        cause: BaseException = error
        while (earlier := cause.__cause__ or cause.__context__) is not None:
            cause = earlier
        reason = str(getattr(cause, "verify_message", None) or getattr(cause, "strerror", None) or cause).rstrip(".")
        if isinstance(error, requests.exceptions.SSLError):
            return f"The TLS connection to {self.url} failed: {reason}. For a private CA, use --ca-file."
        if isinstance(error, requests.ConnectTimeout) or "Failed to" in str(error):
            return f"Can't connect to {self.url}: {reason}."
        return f"No response from {self.url}: {reason}.{'' if method == 'GET' else _OUTCOME_UNKNOWN}"

    def _build_api_error(self, response: requests.Response, method: str) -> ApiError:
        status = response.status_code
        if response.is_redirect:
            target = response.headers["Location"].partition("?")[0]
            return ApiError(
                f"{self.url} redirects to {target}. Check the URL, including https:// and its path.", status
            )
        if response.headers.get("Content-Type", "").startswith("application/problem+json"):
            problem = self.decode_json(response)
            errors, detail = problem.get("errors") or {}, str(problem.get("detail", response.reason))
            lines = [f"{name}: {message}" for name, message in errors.items()]
            # With one error, the detail can be that field's message, without the field's name.
            needs_names = len(lines) > 1 or (detail in errors.values() and "body" not in errors)
            return ApiError("\n".join(lines) if needs_names else detail, status, errors)
        if status in _UNAVAILABLE:
            unknown = "" if method == "GET" else _OUTCOME_UNKNOWN
            return ApiError(f"{self.url} is unavailable (status {status}).{unknown}", status)
        if status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            return ApiError(f"The file is too large for the proxy in front of {self.url}. Raise its limit.", status)
        return self._build_unexpected_response_error(response)


def connect_to_server(url: str, token: str, ca_file: str = "") -> Client:
    """Return a client for a remote Warren that authenticates with an API token."""
    url = _normalize_url(url)
    if not token:
        raise CliError("Set WARREN_TOKEN to an API token. You can create one on your account page in Warren.")
    if not re.fullmatch(r"wrn_[!-~]+", token):
        raise CliError("The token is not a Warren API token. API tokens start with wrn_.")
    if ca_file and not Path(ca_file).is_file():
        raise CliError(f"The CA certificate {ca_file} doesn't exist.")

    def authorize(request: requests.PreparedRequest) -> requests.PreparedRequest:
        request.headers["Authorization"] = f"Bearer {token}"
        return request

    session = requests.Session()
    # Setting `auth` keeps requests from replacing the token with a password from ~/.netrc.
    session.auth = authorize
    session.verify = ca_file or True
    return Client(url, f"{url}/api/v1", session)


def quote_path_segment(name: str) -> str:
    """Percent-encode a name. Raises CliError if it is empty, `.` or `..`, which a URL path can't contain."""
    if name in {"", ".", ".."}:
        raise CliError(f"The name “{name}” can't be used in a URL.")
    return quote(name, safe="", errors="surrogateescape")


def _list_names(names: Collection[str]) -> str:
    return ", ".join(sorted(names)[:_MAX_NAMES]) + (", …" if len(names) > _MAX_NAMES else "")


def _encode_query(query: Mapping[str, object]) -> list[tuple[str, str]]:
    """Leave out the parameters that are None, False or empty."""
    given = {name: value for name, value in query.items() if value is not None and value is not False and value != ""}
    return [(name, "true" if value is True else str(value)) for name, value in given.items()]


def _normalize_url(url: str) -> str:
    """Validate Warren's URL, and return it without a trailing slash or API path."""
    if not url:
        raise CliError("Set --url or WARREN_URL to Warren's URL, such as https://warren.example.com.")
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in {"http", "https"} and parts.hostname and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or "@" in parts.netloc or parts.query or parts.fragment:
        raise CliError("Invalid URL. Use the form https://warren.example.com, without a password or query.")
    if parts.scheme == "http" and not _is_loopback(parts.hostname or ""):
        print_to_stderr("Warning: http:// sends the token unencrypted. Use https://.")
    return url.rstrip("/").removesuffix("/api/v1")


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
