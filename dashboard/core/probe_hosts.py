"""Lets kubelets, load balancers and Prometheus reach the health and metrics endpoints by IP address."""

from ipaddress import ip_address

from django.http import HttpRequest, HttpResponsePermanentRedirect
from django.http.request import split_domain_port
from django.middleware.common import CommonMiddleware

from dashboard.core.config.base_path import BASE_PATH

_PATHS = frozenset(f"{BASE_PATH}/{name}" for name in ("healthz", "readyz", "metrics"))


class ProbeHostMiddleware(CommonMiddleware):
    """A CommonMiddleware that accepts any IP address in the Host header for the health and metrics endpoints.

    This is safe because those endpoints don't use the header to build URLs. Host names must still be in ALLOWED_HOSTS,
    which prevents DNS rebinding.
    """

    def process_request(self, request: HttpRequest) -> HttpResponsePermanentRedirect | None:
        if request.path_info in _PATHS and _is_ip_address(request.headers.get("Host", "")):
            return None
        return super().process_request(request)


def _is_ip_address(host: str) -> bool:
    try:
        ip_address(split_domain_port(host)[0].strip("[]"))
    except ValueError:
        return False
    return True
