"""Runs shell scripts whose programs can reach only servers on this machine."""

import socket
import subprocess
from contextlib import contextmanager


@contextmanager
def script_runner(home, endpoint, authority, key, **variables):
    """Yield a function that runs a script as anna. Requests to other hosts go to a proxy that refuses connections."""
    with socket.socket() as dead_end:
        dead_end.bind(("127.0.0.1", 0))
        proxy = f"http://127.0.0.1:{dead_end.getsockname()[1]}"
        environment = {
            "HOME": str(home),
            "LC_ALL": "C.UTF-8",
            "AWS_ENDPOINT_URL": endpoint,
            "AWS_CA_BUNDLE": str(authority),
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": "anna",
            "AWS_SECRET_ACCESS_KEY": key,
            "AWS_EC2_METADATA_DISABLED": "true",
            "CHECKPOINT_DISABLE": "1",
            "http_proxy": proxy,
            "https_proxy": proxy,
            "no_proxy": "127.0.0.1",
            **variables,
        }

        def run_script(script):
            command = ["sh", "-ec", script]
            done = subprocess.run(
                command, cwd=home, env=environment, input="", text=True, capture_output=True, check=False
            )
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout + done.stderr

        yield run_script
