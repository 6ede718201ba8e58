"""Queue data shared by the queue list and other pages: states, badges, explanations and URLs."""
