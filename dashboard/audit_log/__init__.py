"""The audit log: its page, API, export and forwarding. Entries are written by `accounts.audit`."""
