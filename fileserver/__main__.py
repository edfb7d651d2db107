"""Run a program: ``python -m fileserver <name> ...``."""

from fileserver.cli.__main__ import main

if __name__ == "__main__":
    main()
