"""Stores scans, which are searchable copies of the messages in a queue or in its archive.

A scan consists of segments of up to 250 messages, and an index with one row per message. The modules are:

- `job`, which scans a queue. `sources` supplies its messages.
- `archive` and `archive_index`, which update an archive's scan as messages arrive and leave.
- `draft`, which matches them with the stored messages, so that only new ones are stored and analyzed.
- `analysis`, which groups and indexes them. It runs again when masking rules or schemas change.
- `removals`, which tracks the messages that Warren has removed since the scan, and `erasure`, which erases them.
- `selection` and `query`, which find messages, and `stories`, which follows a message through replays.
"""

# The job kind.
SCAN = "scan"
