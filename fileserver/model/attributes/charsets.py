"""The charset of text that is sent to a browser."""


def with_charset(media_type: str) -> str:
    """Add UTF-8 to a text type that names no charset, since browsers would assume a legacy one."""
    lower = media_type.lower()
    return f"{media_type}; charset=utf-8" if lower.startswith("text/") and "charset=" not in lower else media_type
