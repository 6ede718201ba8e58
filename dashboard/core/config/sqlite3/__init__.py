"""Warren's database backend for SQLite."""
