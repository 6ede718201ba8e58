"""Streams scanned messages as a file, for the API and for pages."""

from collections.abc import Iterator, Sequence

import msgspec
from django.http import HttpRequest, StreamingHttpResponse

from brokers.messages.errors import InexactExportError, MaskedExportError
from brokers.messages.index.export import ScanExport
from brokers.messages.index.store import ScanUnavailableError
from brokers.messages.models import describe_protocol_question
from dashboard.accounts.api.streaming import BrokenOffError, build_download_response
from dashboard.accounts.audit import Actor
from dashboard.core.api.errors import ProblemError
from dashboard.messages.actions.reveal import get_masked_or_unmasked_content_reader
from dashboard.messages.actions.scans import record_export_in_audit_log
from dashboard.messages.api.cross_site import reject_cross_site_request

# Client generators don't support application/x-ndjson.
MEDIA_TYPES = {"application/x-ndjson": "One JSON object per line.", "text/plain": "The same lines."}


def stream_messages(
    request: HttpRequest, actor: Actor, exports: Sequence[ScanExport], *, reveal: str, allow_masks: bool
) -> StreamingHttpResponse:
    """Return the download. `reveal` is the reason to export masked values, if any.

    Raises MaskedExportError, ScanUnavailableError, the errors of a reveal, or ProblemError.
    """
    if reveal:
        reject_cross_site_request(request)
    parts = []
    for export in (export for export in exports if export.count):
        scan = export.scan
        if not scan.is_archive and (question := describe_protocol_question(scan.broker_id, scan.vhost, scan.queue)):
            raise ProblemError(409, InexactExportError(question).detail)
        place = scan.broker, scan.vhost, scan.queue
        reader = get_masked_or_unmasked_content_reader(actor, *place, reveal, messages=export.count)
        if not allow_masks and export.has_masks(reader):
            raise MaskedExportError
        parts.append((export, reader))

    def iter_pieces() -> Iterator[bytes]:
        try:
            for export, reader in parts:
                yield from export.iter_pieces(reader, allow_masks=allow_masks)
        except (ScanUnavailableError, MaskedExportError) as error:
            yield _encode_error(error.detail)
            raise BrokenOffError from error

    media_type = request.get_preferred_type(list(MEDIA_TYPES)) or "application/x-ndjson"
    response = build_download_response(
        request, actor.rights, iter_pieces(), media_type, "messages.jsonl", encode_error=_encode_error
    )
    response["Warren-Messages"] = sum(export.count for export in exports)
    response["Warren-Messages-Too-Large"] = sum(export.too_large for export in exports)
    for export, _ in parts:
        record_export_in_audit_log(actor, export.scan, export.count)
    return response


def _encode_error(detail: str) -> bytes:
    return msgspec.json.encode({"error": detail})
