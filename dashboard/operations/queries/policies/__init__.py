"""Queries for the policy list, the policy page and the preview of a policy change."""
