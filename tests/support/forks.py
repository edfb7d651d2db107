"""Let ``subprocess`` start this project's programs as forks of a process that has imported them already.

Importing takes a server or a gateway most of a second, and the tests start more than a thousand. After `install`, the
command ``python -m fileserver...`` goes to a *template* process instead, which forks. The program still becomes a child
of the caller, with the requested files, directory, environment and session, so callers notice nothing. Programs that
start others, as a server does with its gateway, get a template of their own.

A forked program differs from a new process in these ways:

* ``/proc`` shows the command line and the environment of the template;
* it has the template's hash seed, and all of its modules;
* if it starts programs, its template is an additional child process.

Tests that depend on these use the fixture ``new_processes``. Scripts in ``bin/`` are never forked, and neither are
commands whose options or environment would change how Python starts. ``TEST_WITHOUT_FORKS=1 bin/test`` turns all
forking off, which shows whether it is the cause of a failure. It is always off on macOS, which has no subreapers.

The template runs this file, also for earlier releases, so the file must import only the standard library.
"""

from __future__ import annotations

import atexit
import ctypes
import fcntl
import gc
import io
import os
import pickle
import pkgutil
import re
import resource
import runpy
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple

SWITCH: Final = "TEST_WITHOUT_FORKS"
"""If this environment variable is set, all programs start as new processes."""
NOT_FORKED: Final = {"PYTHONHASHSEED": "random"}
"""With these environment variables, a program starts as a new process."""
_ANY_MODULE: Final = "FORK_ANY_MODULE"
FORKED: Final = {_ANY_MODULE: "1"}
"""With these environment variables, ``python -m`` is a fork also for a module outside of this project."""
_OTHER_TEMPLATE: Final = "FORK_OTHER_TEMPLATE"
OTHER_HASH_SEED: Final = {_OTHER_TEMPLATE: "1"}
"""With these environment variables, a program is a fork of a second template, which has a hash seed of its own."""
TEMPLATE_NAME: Final = "fork-template"
"""What ``/proc/PID/stat`` calls a template."""

_ROOT: Final = Path(__file__).resolve().parents[2]
_READ_AT_START: Final = re.compile(r"LANG|LC_|LD_|MALLOC_|TZ|PYTHON(?!PATH|SAFEPATH|UNBUFFERED|DONTWRITEBYTECODE)")
_OUR_PROGRAMS: Final = ("-m fileserver.", "-m lab.")
_STARTERS: Final = re.compile(r"\b(cli[. ](fileserver|start_cluster|bench))\b")
"""Matches the commands of programs that start others."""
_LIMITS: Final = (resource.RLIMIT_NOFILE, resource.RLIMIT_AS, resource.RLIMIT_DATA, resource.RLIMIT_FSIZE)
_MESSAGE_BYTES: Final = 1 << 17
_PR_SET_NAME: Final = 15
_PR_SET_CHILD_SUBREAPER: Final = 36

_prctl: Final = getattr(ctypes.CDLL(None), "prctl", None)
_fork_exec: Final = subprocess._fork_exec  # noqa: SLF001 - the last step of Popen, and the same from Python 3.11 on
_lock: Final = threading.Lock()
_templates: Final[dict[tuple[Path, bool], socket.socket]] = {}
"""The connections to this process's templates, by the folder with their code and whether they are the second."""


class _Request(NamedTuple):
    """Everything that a new process would inherit."""

    arguments: list[str]
    """The module, and its arguments."""
    places: list[str]
    """The start of the import path."""
    environment: dict[str, str]
    directory: str
    descriptors: list[int]
    """The numbers that the files sent with the request get. Popen waits until the last file is closed."""
    is_new_session: bool
    process_group: int
    umask: int
    limits: dict[int, tuple[int, int]]
    ignored_signals: list[int]
    blocked_signals: list[int]


# The caller


def install() -> None:
    """Let this process fork programs from now on. A template starts when it is needed, and ends with this process."""
    if _prctl is not None and not os.environ.get(SWITCH):
        _divert(may_start_templates=True)


def _divert(*, may_start_templates: bool) -> None:
    owner = os.getpid()
    usual_settings = _settings(os.environ)
    usual_places = {"", *map(os.path.abspath, sys.path)}

    def fork_exec(*given: Any) -> int:
        command, _, _, kept, directory, variables, stdin, _, _, stdout, _, stderr, _, started, *rest = given
        _, is_new_session, process_group, group, groups, user, umask, before_exec, *_ = rest
        python, *arguments = map(os.fsdecode, command)
        if arguments[:1] == ["-P"]:
            del arguments[0]
        environment = os.environ if variables is None else dict(os.fsdecode(each).split("=", 1) for each in variables)
        if (
            os.getpid() != owner
            or python != sys.executable
            or not " ".join(arguments).startswith("-m " if _ANY_MODULE in environment else _OUR_PROGRAMS)
            or (group, groups, user, before_exec) != (None, None, None, None)
            or _settings(environment) != usual_settings
        ):
            return _fork_exec(*given)
        directory = os.path.abspath(os.fsdecode(directory or "."))
        places = environment.get("PYTHONPATH", "").split(os.pathsep)
        if any(each not in usual_places and not Path(each, "fileserver").is_dir() for each in places):
            return _fork_exec(*given)  # Such a folder may replace a library that the template has imported.
        if "-P" not in command[:2] and not environment.get("PYTHONSAFEPATH"):
            places.insert(0, directory)
        code = next((Path(each) for each in places if each and Path(each, "fileserver").is_dir()), _ROOT)
        files = {number: number if each == -1 else each for number, each in enumerate((stdin, stdout, stderr))}
        files |= {each: each for each in kept if each != started} | {started: started}
        request = _Request(
            arguments[1:],
            [each for each in places if each],
            dict(environment),
            directory,
            list(files),
            is_new_session,
            process_group,
            _umask() if umask < 0 else umask,
            {each: resource.getrlimit(each) for each in _LIMITS},
            [each for each in signal.valid_signals() if signal.getsignal(each) is signal.SIG_IGN],
            list(signal.pthread_sigmask(signal.SIG_BLOCK, ())),
        )
        key = code, _OTHER_TEMPLATE in environment
        with _lock:
            if key not in _templates and may_start_templates:
                _templates[key] = _start_template(code)
            if key in _templates:
                return _ask(_templates[key], request, list(files.values()))
        return _fork_exec(*given)

    subprocess._fork_exec = fork_exec  # noqa: SLF001
    atexit.register(lambda: [each.close() for each in _templates.values()])


def _settings(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that take effect only when a process starts."""
    return {name: value for name, value in environment.items() if _READ_AT_START.match(name)}


def _umask() -> int:
    """Return the umask. Asking ``os.umask`` would change it for a moment, also for other threads."""
    return int(Path("/proc/self/status").read_text().partition("Umask:")[2].split()[0], 8)


def _start_template(code: Path) -> socket.socket:
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        command = [sys.executable, "-P", __file__, str(code)]
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
        os.posix_spawn(sys.executable, command, environment, file_actions=[(os.POSIX_SPAWN_DUP2, theirs.fileno(), 0)])
    assert ours.recv(1), f"the programs in {code} can't be imported"
    return ours


def _ask(template: socket.socket, request: _Request, files: list[int]) -> int:
    """Let a template start a program, and return its process ID.

    The template forks twice and lets the process in between end. The kernel hands the orphan to the nearest ancestor
    that is a subreaper. This process is one only for that moment, as it would never wait for other orphans.
    """
    _prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        socket.send_fds(template, [pickle.dumps(tuple(request))], files)
        pid = int(template.recv(_MESSAGE_BYTES))
        template.recv(1)  # The process in between has ended.
    finally:
        _prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
    return pid


# The template and its forks


def _main(code: Path) -> None:
    """Be a template. Only its forks get past `_serve`."""
    usual_path = list(sys.path)
    sys.path.insert(0, str(code))
    _import_programs()
    caller = socket.socket(fileno=os.dup(0))
    caller.send(b".")
    while True:
        request, files = _serve(caller)
        _become(request, files)
        if not (os.environ.pop(_ANY_MODULE, None) or _STARTERS.search(" ".join(request.arguments[:2]))):
            break
        ours, caller = socket.socketpair(type=socket.SOCK_SEQPACKET)
        if os.fork():
            caller.close()
            _templates[code, _OTHER_TEMPLATE in os.environ] = ours
            break
        ours.close()
    sys.path[:] = [*request.places, *usual_path]
    if _templates:
        _divert(may_start_templates=False)
    sys.argv = list(request.arguments)
    sys.orig_argv = [sys.executable, "-m", *request.arguments]
    if not hasattr(sys.modules.get(sys.argv[0]), "__path__"):
        sys.modules.pop(sys.argv[0], None)  # Runpy warns about a module that is already imported.
    signal.pthread_sigmask(signal.SIG_SETMASK, request.blocked_signals)
    try:
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
    except SystemExit as end:
        if isinstance(end.code, int):
            _end_quickly(end.code)
        raise
    _end_quickly(0)


def _end_quickly(status: int) -> None:
    """End as Python does, but without freeing every object. Return if the output fails, so that Python reports it."""
    threading._shutdown()  # noqa: SLF001
    atexit._run_exitfuncs()  # noqa: SLF001
    with suppress(OSError, ValueError):
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)


def _import_programs() -> None:
    gc.disable()
    for name in ("fileserver", "fs", "start_cluster"):
        import_module(f"fileserver.cli.{name}")
    with suppress(ModuleNotFoundError):  # Earlier releases lack these.
        import_module("fileserver.build").build_id()  # This call reads all source files, once for each process.
        for module in pkgutil.walk_packages(import_module("fileserver.gateway").__path__, "fileserver.gateway."):
            if not module.name.endswith(".__main__"):
                import_module(module.name)
        import_module("fileserver.server.certificates.renewal")  # Each server with its own CA loads this.
    generate_methods()
    gc.freeze()  # The collector writes to every object that it visits, so each fork would have to copy them all.
    gc.enable()


def generate_methods() -> None:
    """Let attrs generate the methods of the loaded types, which the model would otherwise leave to their first use."""
    for name, module in [*sys.modules.items()]:
        for member in [*vars(module).values()] if name.startswith(("fileserver.", "lab.")) else ():
            if isinstance(member, type):
                getattr(member, "__attrs_attrs__", None)


def _serve(caller: socket.socket) -> tuple[_Request, list[int]]:
    """Fork for each request until the caller ends. Return the request and its files in the fork."""
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # Signals for the caller's process group.
    _prctl(_PR_SET_NAME, TEMPLATE_NAME.encode(), 0, 0, 0)
    os.chdir("/")
    nowhere = os.open(os.devnull, os.O_RDWR)
    for number in range(3):
        os.dup2(nowhere, number)  # Somebody may wait for the end of the caller's output.
    _close_all_but([0, 1, 2, caller.fileno()])
    while True:
        message, files, _, _ = socket.recv_fds(caller, _MESSAGE_BYTES, 64)
        if not message:
            os._exit(0)
        if between := os.fork():
            for each in files:
                os.close(each)
            os.waitpid(between, 0)
            caller.send(b".")
            continue
        between = os.getpid()
        if program := os.fork():
            caller.send(b"%d" % program)
            os._exit(0)
        caller.close()
        while os.getppid() == between:  # The gateway asks to be killed when its parent ends.
            time.sleep(0.001)
        return _Request(*pickle.loads(message)), files


def _become(request: _Request, files: list[int]) -> None:
    """Do in a fork what the kernel and Python do for a new process."""
    _prctl(_PR_SET_NAME, os.fsencode(Path(sys.executable).name), 0, 0, 0)
    if request.is_new_session:
        os.setsid()
    if request.process_group >= 0:
        os.setpgid(0, request.process_group)
    os.chdir(request.directory)
    os.umask(request.umask)
    os.environ.clear()
    os.environ.update(request.environment)
    for kind, limits in request.limits.items():
        resource.setrlimit(kind, limits)
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        usual = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
        signal.signal(number, signal.SIG_IGN if number in request.ignored_signals else usual)
    out_of_the_way = [fcntl.fcntl(each, fcntl.F_DUPFD, max(request.descriptors) + 1) for each in files]
    for file, number in zip(out_of_the_way, request.descriptors, strict=True):
        os.dup2(file, number)
    _close_all_but(request.descriptors[:-1])
    sys.stdin = sys.__stdin__ = _stream(0, sys.stdin)
    sys.stdout = sys.__stdout__ = _stream(1, sys.stdout)
    sys.stderr = sys.__stderr__ = _stream(2, sys.stderr)


def _close_all_but(descriptors: list[int]) -> None:
    for number in set(map(int, os.listdir("/proc/self/fd"))) - set(descriptors):
        with suppress(OSError):  # One was the listing's own.
            os.close(number)


def _stream(number: int, old: Any) -> io.TextIOWrapper:
    """Open a standard stream again, with the buffering that Python chooses for such a file."""
    is_unbuffered = number > 0 and bool(os.environ.get("PYTHONUNBUFFERED"))
    binary = open(number, "wb" if number else "rb", buffering=0 if is_unbuffered else -1, closefd=False)  # noqa: SIM115
    getattr(binary, "raw", binary).name = old.name
    by_line = not is_unbuffered and (number == 2 or os.isatty(number))
    return io.TextIOWrapper(binary, old.encoding, old.errors, "\n", line_buffering=by_line, write_through=is_unbuffered)


if __name__ == "__main__":
    _main(Path(sys.argv[1]))
