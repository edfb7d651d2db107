"""``bin/simulate --bugs``."""

from tests.stage5_evidence.planted.command import main

if __name__ == "__main__":
    main(prog_name="bin/simulate --bugs")
