"""Streams scanned messages as a file, for the API and for pages."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec
from django.http import HttpRequest, StreamingHttpResponse

from brokers.messages.scans.export import ScanExport
from brokers.messages.scans.store import ScanUnavailableError
from dashboard.accounts.api.streaming import BrokenOffError, build_abort_checker, build_download_response
from dashboard.accounts.audit import Actor
from dashboard.messages.actions.scans import record_export_in_audit_log

# Client generators don't support application/x-ndjson.
MEDIA_TYPES = {"application/x-ndjson": "One JSON object per line.", "text/plain": "The same lines."}


def stream_messages(request: HttpRequest, actor: Actor, exports: Sequence[ScanExport]) -> StreamingHttpResponse:
    """Return the download. Raises ProblemError if too many are running."""
    get_abort_reason = build_abort_checker(request, actor.rights, remedy="Export fewer messages at a time.")

    def iter_pieces() -> Iterator[bytes]:
        reason = ""
        try:
            for piece in (piece for export in exports for piece in export.iter_pieces()):
                if reason := get_abort_reason():
                    break
                yield piece
        except ScanUnavailableError as error:
            reason = error.detail
        if reason:
            yield msgspec.json.encode({"error": reason})
            raise BrokenOffError

    media_type = request.get_preferred_type(list(MEDIA_TYPES)) or "application/x-ndjson"
    response = build_download_response(request, actor.rights, iter_pieces(), media_type, "messages.jsonl")
    response["Warren-Messages"] = sum(export.count for export in exports)
    response["Warren-Messages-Too-Large"] = sum(export.too_large for export in exports)
    for export in exports:
        if export.count:
            record_export_in_audit_log(actor, export.scan, export.count)
    return response
