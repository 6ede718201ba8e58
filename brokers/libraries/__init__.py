"""What Warren knows about client libraries."""
