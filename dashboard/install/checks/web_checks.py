"""Checks the web process directly, and through the reverse proxy at Warren's public URL."""

import base64
import secrets
from collections.abc import Iterator, Mapping
from http import HTTPStatus

import requests
from django.conf import settings

from dashboard.common.process_checks.finding import Finding
from dashboard.core.config.data_folder import COMMAND
from dashboard.install.supervisor.processes import get_local_url
from dashboard.install.supervisor.start_checks import get_url_of_running_instance

_SUBJECT = "Public URL"


def check_web_server() -> Iterator[Finding]:
    """Yield a finding for the web process, and one for the public URL if there is one."""
    local = get_url_of_running_instance(settings.WARREN_DATA_DIR) or get_local_url()
    public = settings.PUBLIC_URL and settings.PUBLIC_URL + settings.WARREN_BASE_PATH
    public_status = _fetch_http_status(f"{public}/healthz") if public else None
    if _fetch_http_status(f"{local}/healthz", {"Host": "localhost"}) == HTTPStatus.OK:
        yield Finding("web", f"Responding at {local}.")
    elif public_status == HTTPStatus.OK:
        yield Finding("web", f"Responding at {public}.")
    else:
        yield Finding(
            "web",
            f"No web process is responding at {' or '.join(filter(None, [local, public]))}.",
            f"Start one with `{COMMAND} up` or `{COMMAND} run web`, or set WARREN_HOST and WARREN_PORT to where it "
            "listens.",
        )
        return
    if public:
        yield _check_proxy(public, public_status)


def _check_proxy(url: str, status: int | None) -> Finding:
    if status is None:
        # Many networks don't route from a server back to its own load balancer.
        return Finding(_SUBJECT, f"Not checked. This machine can't connect to {url} or verify its certificate.")
    if _is_redirect_or_auth_error(status):
        return Finding(_SUBJECT, f"Not checked. {url} returned HTTP {status}, so the proxy may require a sign-in.")
    if status != HTTPStatus.OK:
        return Finding(
            _SUBJECT,
            f"{url}/healthz returned HTTP {status}.",
            "Check that the proxy forwards this path to Warren, and check WARREN_BASE_PATH and WARREN_ALLOWED_HOSTS.",
        )
    handshake = {
        "Connection": "Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": base64.b64encode(secrets.token_bytes(16)).decode(),
        "Origin": settings.PUBLIC_URL,
    }
    status = _fetch_http_status(f"{url}/ws/live", handshake)
    if status == HTTPStatus.SWITCHING_PROTOCOLS:
        return Finding(_SUBJECT, f"{url} serves HTTP requests and WebSockets.")
    if status is not None and _is_redirect_or_auth_error(status):
        return Finding(_SUBJECT, f"{url} is responding. The WebSocket wasn't checked: it returned HTTP {status}.")
    return Finding(
        _SUBJECT,
        f"Can't open a WebSocket to {url}/ws/live{f' (HTTP {status})' if status else ''}, so pages won't update live.",
        "Configure the proxy to forward the Upgrade and Connection headers over HTTP/1.1.",
    )


def _is_redirect_or_auth_error(status: int) -> bool:
    return 300 <= status < 400 or status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}


def _fetch_http_status(url: str, headers: Mapping[str, str] | None = None) -> int | None:
    """Return the response's status, or None if there is no response."""
    with requests.Session() as session:
        session.trust_env = False  # Ignore HTTP_PROXY.
        try:
            with session.get(url, headers=headers, timeout=5, stream=True, allow_redirects=False) as response:
                return response.status_code
        except requests.RequestException:
            return None
