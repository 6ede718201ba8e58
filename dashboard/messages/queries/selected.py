"""Parses the selection of scanned messages from a URL or form, and builds URLs for selections."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from django.db.models import Max
from django.http import QueryDict
from django.urls import reverse

from brokers.core import clock
from brokers.core.nul_characters import remove_nul_characters, replace_nul_characters
from brokers.core.text import formats
from brokers.core.text.queue_links import (
    build_dead_letters_url,
    build_place_query,
    get_archive_url,
    get_failure_group_url,
)
from brokers.messages.index.index import load_summary
from brokers.messages.index.selection import SelectedMessages, Selection, select_messages
from brokers.messages.index.store import ScanUnavailableError, find_latest_scan, retry_if_rescanned
from brokers.messages.index.upkeep import refresh_scan
from brokers.messages.index.variants import count_variants
from brokers.messages.models import GroupEvent, Scan
from brokers.registry.models import Broker
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission, Rights
from dashboard.core.ids import parse_whole_number

MAX_SEARCH: Final = 1000
_LISTED: Final = 4


@dataclass(frozen=True, slots=True)
class ScanSelection:
    """The messages that a user selected from a scan. `title` is empty unless they selected exactly one group."""

    scan: Scan
    selection: Selection
    selected: SelectedMessages
    title: str
    back_url: str
    # These distinguish groups that have the same title.
    source_queue: str = ""
    message_type: str = ""

    @property
    def filters(self) -> list[tuple[str, str]]:
        """A label and a value for each filter."""
        selection, variants = self.selection, count_variants(self.selected.index, self.selected.mask)
        listed = [f"{variant.count:,} × {variant.text}" for variant in variants]
        filters = {
            "Failure group": self.title,
            "Failed in": self.source_queue,
            "Listener": self.find_only_listener(),
            "Message type": self.message_type,
            "Filter": selection.field and f"{selection.field} = {describe_values(selection.values)}",
            "Containing": selection.text,
            "Search": selection.query,
        }
        pairs = list(filters.items())
        if selection.variants or (self.title and len(variants) > 1):
            pairs += [("Variant", text) for text in listed[:_LISTED]]
            pairs.append(("More variants", f"{len(listed) - _LISTED:,}" if len(listed) > _LISTED else ""))
        return [(label, formats.escape_bidi_controls(value)) for label, value in pairs if value]

    @property
    def facts(self) -> list[tuple[str, str]]:
        """What a dialog shows about the selection."""
        if self.scan.is_archive:
            return [("Archived from", self.scan.queue), *self.filters]
        scanned = formats.format_time_with_seconds(self.selected.scanned_ms, now_ms=clock.now_ms())
        return [("Queue", self.scan.queue), *self.filters, ("As of", scanned)]

    def find_only_listener(self) -> str:
        """Return the listener in which all selected messages failed, or ""."""
        found = ""
        for group in self.scan.groups.filter(group__key__in=self.selected.group_keys).iterator(10):
            listener = load_summary(self.scan, group).listener
            if not listener or found not in {"", listener}:
                return ""
            found = listener
        return found

    def find_last_failure_timestamp(self) -> int | None:
        """Return the last time that one of the selected messages' errors occurred, in Unix seconds.

        All messages with these errors are considered, even if they aren't selected. Failures after a replay count too.
        """
        index, keys = self.selected.index, self.selected.group_keys
        groups = self.scan.groups.filter(group__key__in=keys).values("group")
        returns = GroupEvent.objects.filter(group__in=groups, kind=GroupEvent.Kind.CAME_BACK)
        returned_ms = returns.aggregate(last=Max("at_ms"))["last"] or 0
        return max(index.get_failure_time_range(index.build_mask_for_groups(keys))[1] or 0, returned_ms // 1000) or None


def describe_values(values: Sequence[str]) -> str:
    texts = [value or "(no value)" for value in values]
    more = f"; and {len(texts) - _LISTED:,} more" if len(texts) > _LISTED else ""
    return "; ".join(texts[:_LISTED]) + more


def is_archive_requested(query: QueryDict) -> bool:
    return query.get("archived") == "1"


def read_param(query: QueryDict, name: str) -> str:
    """Return a query parameter's value with NUL characters replaced, because PostgreSQL rejects them."""
    return replace_nul_characters(str(query.get(name, "")))


def parse_message_selection(query: QueryDict) -> Selection:
    return Selection(
        groups=tuple(dict.fromkeys(remove_nul_characters(key) for key in query.getlist("group"))),
        digests=tuple(query.getlist("digest")),
        text=read_param(query, "text").strip()[:MAX_SEARCH],
        field=read_param(query, "field"),
        values=tuple(query.getlist("value")),
        variants=tuple(query.getlist("variant")),
        query=read_param(query, "q").strip()[:MAX_SEARCH],
        came_back=query.get("came_back") == "1",
    )


@retry_if_rescanned
def find_selected_messages(rights: Rights, broker: Broker, query: QueryDict) -> ScanSelection:
    """Return the scanned messages that a request's query parameters select.

    `vhost` and `name` identify the queue, `scan` identifies the scan, and the other parameters filter the messages.
    Raises RefusedError or ScanUnavailableError.
    """
    vhost, queue = read_param(query, "vhost"), read_param(query, "name")
    require_permission(rights, Permission.PEEK, broker, vhost, queue)
    scan = find_latest_scan(broker.pk, vhost, queue, is_archive=is_archive_requested(query))
    if scan is None:
        raise ScanUnavailableError
    selection = parse_message_selection(query)
    scan_id = parse_whole_number(read_param(query, "scan")) or 0 if "scan" in query else None
    selected = select_messages(refresh_scan(scan), selection, scan_id)
    group = scan.groups.filter(group__key=selection.groups[0]).first() if len(selection.groups) == 1 else None
    if group is None:
        return ScanSelection(scan, selection, selected, "", get_scan_url(scan))
    back_url = get_failure_group_url(broker.pk, vhost, queue, selection.groups[0], is_archive=scan.is_archive)
    summary = load_summary(scan, group)
    if summary.heading != summary.name:
        return ScanSelection(scan, selection, selected, summary.heading, back_url)
    return ScanSelection(scan, selection, selected, summary.title, back_url, summary.source_queue, summary.message_type)


def get_scan_url(scan: Scan) -> str:
    """Return the URL that lists a scan's groups."""
    return (build_dead_letters_url if scan.is_peek else get_archive_url)(*scan.place)


def get_scan_messages_url(scan: Scan, selection: Selection) -> str:
    """Return the URL that lists the selected messages of the queue's current scan."""
    query = {**build_place_query(scan.vhost, scan.queue, is_archive=scan.is_archive), **selection.to_query()}
    return reverse("pages:scan_messages", args=[scan.broker_id], query=query)


def build_query_params_for_action(scan: Scan, selection: Selection) -> dict[str, str | tuple[str, ...]]:
    """The parameters include the scan's ID, so that the action leaves out the messages that a rescan adds."""
    place = build_place_query(scan.vhost, scan.queue, is_archive=scan.is_archive)
    return {**place, "scan": str(scan.revision), **selection.to_query()}
