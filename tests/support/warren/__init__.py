"""Runs Warren, and reads its pages and data."""
