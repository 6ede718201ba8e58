"""Splits selected messages by variant or by any field."""

from dataclasses import dataclass, replace
from typing import Any, Final

from django.core.paginator import Page, Paginator

from brokers.messages.index.selection import SelectedMessages, Selection
from brokers.messages.index.values import ValueCounts
from brokers.messages.index.variants import count_variants
from brokers.messages.models import Scan
from dashboard.messages.queries.group_page import format_percent
from dashboard.messages.queries.selected import get_scan_messages_url

_PAGE_SIZE: Final = 20


@dataclass(frozen=True, slots=True)
class BreakdownRow:
    """`value` selects the row's messages in an action."""

    text: str
    value: str
    count: int
    percent: str
    url: str


@dataclass(frozen=True, slots=True)
class Breakdown:
    """One page of a field's values, or of the variants if `field` is empty."""

    field: str
    page: Page[Any]
    rows: list[BreakdownRow]

    @property
    def is_informative(self) -> bool:
        """False for a lone variant, which only repeats its group."""
        return bool(self.field) or self.page.paginator.count > 1


def build_breakdown(scan: Scan, selection: Selection, selected: SelectedMessages, field: str, number: str) -> Breakdown:
    index, mask = selected.index, selected.mask
    items: Any = ValueCounts(scan, index, field, mask) if field else count_variants(index, mask)
    page = Paginator(items, _PAGE_SIZE).get_page(number)
    if field:
        parts = [(value, value, count, replace(selection, field=field, values=(value,))) for value, count in page]
    else:
        parts = [(one.text, one.key, one.count, replace(selection, variants=(one.key,))) for one in page]
    rows = [
        BreakdownRow(text, value, count, format_percent(count / selected.count), get_scan_messages_url(scan, narrowed))
        for text, value, count, narrowed in parts
    ]
    return Breakdown(field, page, rows)
