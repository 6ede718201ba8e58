"""The data for the Teams pages and endpoints."""
