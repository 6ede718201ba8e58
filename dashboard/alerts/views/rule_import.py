"""The page that previews and imports a file of Warren or Prometheus alert rules."""

import base64
import hashlib
import zlib
from typing import Any

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.alerts.files import rule_import
from brokers.alerts.files.import_file import prepare_import
from brokers.alerts.files.rules_file import LARGEST, RulesFileError
from brokers.core.units.patterns import escape_glob
from brokers.core.units.plurals import format_count_with_noun
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.alerts.actions import rules as acting
from dashboard.alerts.queries.import_preview import build_import_rows


@require_http_methods(["GET", "HEAD", "POST"])
def import_page(request: HttpRequest) -> HttpResponse:
    """Ask for a file, show what importing it would change, and import it once that is confirmed."""
    require_role(get_request_rights(request), Role.ADMINISTRATOR)
    context: dict[str, Any] = {
        "broker_names": Broker.objects.order_by("name").values_list("name", flat=True),
        "chosen_broker": request.POST.get("broker", ""),
        "text": request.POST.get("text", ""),
    }
    if request.method == "POST":
        try:
            return _preview_or_import(request, context["chosen_broker"])
        except (RulesFileError, ActionRefusedError) as error:
            context["errors"] = str(error).splitlines()
    return render(request, "alerts/import.html", context, status=422 if "errors" in context else 200)


def _preview_or_import(request: HttpRequest, broker: str) -> HttpResponse:
    data = _read_submitted_file(request)
    file = prepare_import(data, escape_glob(broker))
    if not file.documents:
        raise RulesFileError(["There are no rules to import. Choose a rules file, or paste its content."])
    if missing := rule_import.find_missing_channels(file.documents):
        raise RulesFileError(missing)
    diff = rule_import.preview_rule_import(file.documents)
    skipped = [item for item in file.conversions if not item.rules]
    fingerprint = hashlib.sha256(repr((diff.added, diff.changed)).encode()).hexdigest()
    if request.POST.get("reviewed") == fingerprint:
        count = acting.import_alert_rules(get_request_actor(request), file.documents).change_count
        remainder = f" {len(skipped):,} could not be converted." if skipped else ""
        messages.success(request, f"Imported {format_count_with_noun(count, 'rule')}.{remainder}")
        return redirect("pages:alert_rules")
    context = {
        "rows": build_import_rows(file, diff),
        "diff": diff,
        "skipped": skipped,
        "total": len(file.conversions),
        "converted": len(file.conversions) - len(skipped),
        "chosen_broker": broker,
        # Compressed, because Django limits form fields to 2.5 MB.
        "packed": base64.urlsafe_b64encode(zlib.compress(data)).decode(),
        "fingerprint": fingerprint,
        "is_outdated": "reviewed" in request.POST,
    }
    return render(request, "alerts/import_preview.html", context)


def _read_submitted_file(request: HttpRequest) -> bytes:
    if packed := request.POST.get("packed"):
        try:
            return zlib.decompressobj().decompress(base64.urlsafe_b64decode(packed), LARGEST + 1)
        except ValueError, zlib.error:
            raise RulesFileError(["The preview is damaged. Choose the file again."]) from None
    upload, text = request.FILES.get("file"), request.POST.get("text", "")
    if upload and text.strip():
        raise RulesFileError(["Choose a file or paste rules, but not both."])
    return bytes(upload.read(LARGEST + 1)) if upload else text.encode()


urlpatterns: list[URLPattern] = [path("alerts/rules/import", import_page, name="alert_rule_import")]
