"""Lets kubelets, load balancers and Prometheus reach the health and metrics endpoints by IP address."""

from django.http import HttpRequest, HttpResponsePermanentRedirect
from django.http.request import split_domain_port
from django.middleware.common import CommonMiddleware

from brokers.core.outbound_proxy.config import is_ip_address
from dashboard.core.config.base_path import BASE_PATH

_PATHS = frozenset(f"{BASE_PATH}/{name}" for name in ("healthz", "readyz", "metrics"))


class ProbeHostMiddleware(CommonMiddleware):
    """A CommonMiddleware that accepts any IP address in the Host header for the health and metrics endpoints.

    This is safe because those endpoints don't use the header to build URLs. Host names must still be in ALLOWED_HOSTS,
    which prevents DNS rebinding.
    """

    def process_request(self, request: HttpRequest) -> HttpResponsePermanentRedirect | None:
        if request.path_info in _PATHS and _has_ip_address(request.headers.get("Host", "")):
            return None
        return super().process_request(request)


def _has_ip_address(host: str) -> bool:
    return is_ip_address(split_domain_port(host)[0].strip("[]"))
