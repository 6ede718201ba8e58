"""Routes a `requests` session through the outbound proxy."""

from __future__ import annotations

from typing import Any
from urllib.parse import urlsplit

import requests
from requests.adapters import HTTPAdapter

from brokers.core.outbound_proxy.config import get_proxy_for, is_proxy_configured


class ProxyError(requests.ConnectionError):
    """The proxy is unreachable or refused a request. The message is written for users."""


class ProxyAdapter(HTTPAdapter):
    """Chooses the proxy for each request and redirect. Warren's settings override HTTPS_PROXY and NO_PROXY."""

    _proxy_headers: dict[str, str] | None = None

    def send(self, request: requests.PreparedRequest, *args: Any, **options: Any) -> requests.Response:
        url = request.url or ""
        proxy, host = get_proxy_for(url), urlsplit(url).hostname or ""
        if is_proxy_configured():
            options["proxies"] = {"all": proxy.url} if proxy else {}
            # After a redirect, `requests` adds the credentials from HTTP_PROXY.
            request.headers.pop("Proxy-Authorization", None)
        if proxy is None:
            return super().send(request, *args, **options)
        self._proxy_headers = proxy.headers
        try:
            response = super().send(request, *args, **options)
        except requests.exceptions.ProxyError as error:
            raise ProxyError(proxy.describe_failure(host, error)) from None
        if response.status_code == 407:
            response.close()
            raise ProxyError(proxy.describe_failure(host, response.status_code))
        return response

    def proxy_headers(self, proxy: str) -> Any:
        return self._proxy_headers or super().proxy_headers(proxy)


class ProxySession(requests.Session):
    """A session that uses the outbound proxy, if one is configured."""

    def __init__(self) -> None:
        super().__init__()
        for scheme in ("http://", "https://"):
            self.mount(scheme, ProxyAdapter())
