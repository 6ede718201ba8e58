"""The metric registry, stored history (`series`), consumer `lag` and the `usual_range`."""
