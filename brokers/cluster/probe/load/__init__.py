"""Load tests, which run producers and consumers in separate processes against a temporary queue."""
