"""Change tracking, export and forwarding for the audit log. Entries are written by `accounts.audit`."""
