"""Operations that change a broker through the management API, such as declaring a queue.

Each operation is an entry in `table.OPERATIONS`. Warren generates its forms, REST API, audit log entries and
docs/reference/parity.md from those entries.
"""
