"""Alert rules, silences and notification channels."""
