"""Stores scans, which are searchable copies of the messages in a queue or in its archive.

A scan consists of segments of up to 250 messages, and an index with one row per message. The modules are:

- `job`, which runs a scan. `sources` supplies its messages, and `archive` starts the scans of the archive.
- `draft`, which matches them with the stored messages, so that only new ones are stored and analyzed.
- `analysis`, which groups and indexes them. It runs again when masking rules or schemas change.
- `removals`, which tracks the messages that Warren has removed since the scan.
- `selection` and `query`, which find messages, and `stories`, which follows a message through replays.
"""

# The job kind.
SCAN = "scan"
