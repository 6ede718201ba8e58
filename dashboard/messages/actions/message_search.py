"""Searches scanned messages, and records in the audit log whose messages the user found."""

from brokers.messages.index.store import retry_if_rescanned
from dashboard.accounts.audit import Actor
from dashboard.messages.actions.scans import record_scan_view_in_audit_log
from dashboard.messages.queries.search import Search
from dashboard.messages.queries.visible_scans import ScanScope, VisibleScans, load_searchable_scans


@retry_if_rescanned
def search_messages(actor: Actor, scope: ScanScope, query: str) -> tuple[Search, VisibleScans]:
    visible = load_searchable_scans(actor.rights, scope)
    search = Search(visible.searchable_scans if query else [], query)
    for matches in search.matches:
        if matches.mask.any():
            record_scan_view_in_audit_log(actor, matches.scan)
    return search, visible
