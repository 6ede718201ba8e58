"""Alert queries and descriptions for pages, the API and notifications."""
