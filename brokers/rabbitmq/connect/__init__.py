"""The connection test, and the permission levels that it checks."""
