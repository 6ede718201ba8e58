"""The jobs that users start."""
