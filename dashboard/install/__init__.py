"""Runs and maintains an installation: the supervisor, `prepare`, `doctor`, backups and key rotation."""
