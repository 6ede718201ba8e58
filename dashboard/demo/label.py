"""A context processor that lets pages show a label when Warren runs in demo mode."""

from django.conf import settings
from django.http import HttpRequest


def get_demo_template_context(_request: HttpRequest) -> dict[str, bool]:
    return {"is_demo": settings.WARREN_DEMO}
