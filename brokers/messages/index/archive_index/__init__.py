"""Keeps the scan of a queue's archive current, at a cost that depends on the changes and not on the archive's size.

- `changes` records that an archive has changed, and `due_check` finds those archives.
- `layout` defines the stored form, and `editor` builds and commits its next revision.
- `update` runs one step: it applies `departures` and `arrivals`, then `variant_update` and `group_totals`.
- `reading` loads messages from the archive. The scan has no copy of them.
"""
