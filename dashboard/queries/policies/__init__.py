"""Policies: the list, one policy, and the preview of a change."""
