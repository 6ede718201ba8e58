"""The problem list shared by the Overview and Problems pages, the sidebar, object pages and the API."""
