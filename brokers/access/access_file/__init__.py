"""Keeps a broker's users, permissions and limits in a file, for version control."""
