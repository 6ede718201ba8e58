"""Summarizes User-Agent headers, so that users can recognize their sessions."""

# The order matters: Edge also claims to be Chrome and Safari, and Android claims to be Linux.
_BROWSERS = {
    "Edg": "Edge",
    "OPR/": "Opera",
    "Firefox/": "Firefox",
    "FxiOS/": "Firefox",
    "Chrome/": "Chrome",
    "CriOS/": "Chrome",
    "Safari/": "Safari",
}
_SYSTEMS = {
    "iPhone": "iOS",
    "iPad": "iPadOS",
    "Android": "Android",
    "CrOS": "ChromeOS",
    "Windows": "Windows",
    "Macintosh": "macOS",
    "Linux": "Linux",
}


def describe_user_agent(header: str) -> str:
    """Return text such as "Firefox on Linux", or the start of the header if the client is not a known browser."""
    browser, system = (
        next((name for marker, name in names.items() if marker in header), "") for names in (_BROWSERS, _SYSTEMS)
    )
    if not browser:
        return header[:40]
    return f"{browser} on {system}" if system else browser
