"""The consumer that holds messages within a memory budget."""
