"""The gateway's former name, under which a running server of cluster version 1 starts it after an upgrade in place."""

from fileserver.gateway.__main__ import main

if __name__ == "__main__":
    main()
