"""Changes to a broker, such as purging a queue or setting a policy, with their previews and undo. Also Policies."""
