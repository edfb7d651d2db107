"""Python imports this module at startup, before a server reads the constant."""

from fileserver.model import versions

versions.RELEASED_VERSION = 6
