"""The state of the setup checklist, from stored data only."""
