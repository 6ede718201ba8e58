"""User-facing descriptions of health problems."""
