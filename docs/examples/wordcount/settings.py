"""Live configuration: one JSON file, which every worker mirrors."""

from pydantic import BaseModel, Field

from fileserver.client import AsyncMirror

SETTINGS_FILE = "config/settings.json"


class Settings(BaseModel, extra="forbid"):
    """What an operator can change while the service runs."""

    jobs_per_minute: int = Field(default=5, ge=0, description="The rate limit for each client address.")
    delay_seconds: float = Field(default=0, ge=0, le=3600, description="Slows jobs down, so you can interrupt one.")


def current_settings(config: AsyncMirror) -> Settings:
    """Return the latest settings from memory, even during an outage."""
    return Settings.model_validate_json(config.get(SETTINGS_FILE, b"{}"))
