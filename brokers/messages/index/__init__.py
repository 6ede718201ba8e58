"""The searchable index of stored messages, with their failure groups. A `Scan` is the index of one kind of message.

- `records` and `layout` define the stored form, and `index` loads it.
- `update` builds and commits the next revision, with `editor`, `arrivals`, `departures` and `group_totals`.
- `draft` and `actions` update a peek's scan. `mirror` updates the others from `archived` and `copies`.
- `upkeep` decides when that happens, and `erasure` removes what is left of a message.
- `selection` and `query` find messages, and `stories` follows each one through its history.
"""
