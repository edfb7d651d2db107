"""The kinds of arguments that name something in the cluster, and the one place that reads them.

A command declares a kind, as in ``@ExistingName().argument("name")``, and gets the value that the text stands for.
`fileserver.cli.fs_commands.spelling` has the rules for stars, ``s3://`` and escapes. Only such text costs requests.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import cached_property, wraps
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import click

from fileserver.cli.fs_commands import spelling
from fileserver.cli.fs_commands.completion import complete_name
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.client import BadRequestError, Client
from fileserver.client.arguments import encode_name, encode_prefix
from fileserver.model.files import PATH_BYTES_MAX
from fileserver.model.names import name_of

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

_Callback: TypeAlias = Callable[..., Any]
_Condition: TypeAlias = bool | Callable[[Mapping[str, Any]], bool]
"""A function gets the command's arguments and options by name."""
_SignIn: TypeAlias = Callable[[ClusterAccess], object]


class _Line:
    """A command line that is being read. It connects only if an argument needs a lookup."""

    def __init__(self, context: click.Context, stack: ExitStack, sign_in: _SignIn | None) -> None:
        self.cluster: Final[ClusterAccess] = context.obj
        self._options: Final = context.params
        self._stack: Final = stack
        self._sign_in: Final = sign_in

    @cached_property
    def client(self) -> Client:
        if self._sign_in is not None:
            self._sign_in(self.cluster)
        return self._stack.enter_context(self.cluster.connected())

    def meets(self, condition: _Condition) -> bool:
        return condition(self._options) if callable(condition) else condition

    def refuse_local_target(self, text: str) -> None:
        from fileserver.cli.fs_commands.files import targets  # noqa: PLC0415 - it would slow down every start

        targets.refuse_local_target(self.cluster, text)

    def lookup(self, past: _Condition) -> spelling.Lookup:
        if not self.meets(past):
            return spelling.exists_now
        from fileserver.cli.fs_commands.past_names import has_existed  # noqa: PLC0415 - it would slow down every start

        return has_existed


class Kind(click.ParamType[str]):
    """What an argument or option names.

    Declare it with `argument` or `option`. They read it once the whole line is parsed, since other options can matter.
    Their ``sign_in`` prepares the lookups of a command that doesn't sign in as the usual user.
    """

    name = "text"

    def argument(self, name: str, sign_in: _SignIn | None = None, **settings: Any) -> Callable[[_Callback], _Callback]:
        """Like `click.argument`."""
        declare = click.argument(name, type=self, **settings)
        return lambda command: declare(self._reading(command, name, sign_in))

    def option(
        self, flag: str, name: str, sign_in: _SignIn | None = None, **settings: Any
    ) -> Callable[[_Callback], _Callback]:
        """Like `click.option`."""
        declare = click.option(flag, name, type=self, **settings)
        return lambda command: declare(self._reading(command, name, sign_in))

    def _reading(self, command: _Callback, name: str, sign_in: _SignIn | None) -> _Callback:
        @wraps(command)
        def with_value(*arguments: Any, **options: Any) -> Any:
            typed = options[name]
            with explained_errors(), ExitStack() as stack:
                line = _Line(click.get_current_context(), stack, sign_in)
                if isinstance(typed, tuple):
                    options[name] = self.read_all(line, typed)
                elif typed is not None:
                    options[name] = self.read(line, typed)
            return command(*arguments, **options)

        return with_value

    def read(self, line: _Line, text: str) -> bytes | str:
        """Return what a text stands for. Raises ClientError, or ends the program if the text is unclear."""
        raise NotImplementedError

    def read_all(self, line: _Line, texts: Sequence[str]) -> tuple[bytes | str, ...]:
        """Read the values of a repeated argument."""
        return tuple(self.read(line, each) for each in texts)

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        """Offer the names in the cluster; see click."""
        from click.shell_completion import CompletionItem  # noqa: PLC0415 - it takes time, and few need it

        return [*map(CompletionItem, complete_name(ctx, param, incomplete))]


class ExistingName(Kind):
    """An existing file or folder. The command gets its name, as bytes.

    Args:
        changes: whether the command changes it, and so must never take a name for a path.
        past: whether deleted files count, for as long as they have versions.
        may_be_top: whether an empty text stands for the top folder.
    """

    def __init__(
        self, *, changes: _Condition = False, past: _Condition = False, may_be_top: _Condition = False
    ) -> None:
        self._changes: Final = changes
        self._past: Final = past
        self._may_be_top: Final = may_be_top

    def read(self, line: _Line, text: str) -> bytes:
        """See `Kind.read`."""
        if not text:
            if line.meets(self._may_be_top):
                return b""
            raise BadRequestError(f"a name is empty, but a path must have 1 to {PATH_BYTES_MAX} bytes")
        typed = os.fsencode(text)
        try:
            typed.decode()
        except UnicodeDecodeError:
            raise BadRequestError("the name is not valid UTF-8") from None
        if spelling.is_plain(text):
            return encode_name(typed)
        return spelling.find_name(line.client, text, changes=line.meets(self._changes), exists=line.lookup(self._past))


class Folder(ExistingName):
    """A folder, whose slashes are optional. The command gets its prefix, which is empty for the top folder."""

    def read(self, line: _Line, text: str) -> bytes:
        """See `Kind.read`."""
        bare = text.strip("/")
        return spelling.with_slash(super().read(line, bare)) if bare else b""


class Target(ExistingName):
    """A file or folder that the command creates or fills. The command gets its name, as bytes."""

    def __init__(self) -> None:
        super().__init__(changes=True)

    def read(self, line: _Line, text: str) -> bytes:
        """See `Kind.read`."""
        line.refuse_local_target(text)
        return super().read(line, text)


class AnyName(Kind):
    """A file that needn't exist, and may be named like a pattern or a local path. The command gets bytes."""

    def read(self, line: _Line, text: str) -> bytes:
        """See `Kind.read`."""
        if not spelling.is_plain(text):
            spelling.refuse_ambiguous_name(line.client, text)
        return encode_name(os.fsencode(text))


class Prefix(Kind):
    """The prefix of files to read, in which a final star is a wildcard. The command gets it without that, as bytes."""

    def read(self, line: _Line, text: str) -> bytes:
        """See `Kind.read`."""
        stem = text.removesuffix("*")
        if spelling.is_plain(stem):
            return encode_prefix(os.fsencode(stem))
        return spelling.find_prefix(line.client, text)


class SettingPrefix(Kind):
    """The prefix of a permission, quota or rule, or one that is applied to a backup.

    The command gets the text as it was typed, for `fileserver.client.explicit_prefixes`. What a star means depends on
    the stored settings, and Python and HTTP share that code.
    """

    def read(self, line: _Line, text: str) -> str:
        """See `Kind.read`."""
        if not spelling.is_plain(text.removesuffix("*")):
            spelling.refuse_ambiguous_prefixes(line.client, text)
        return text


class JobPrefix(SettingPrefix):
    """The prefix of files that a job follows. Installed jobs are named after the text, so the command gets that."""

    def read(self, line: _Line, text: str) -> str:
        """See `Kind.read`."""
        super().read(line, text)
        Prefix().read(line, text)  # A job waits for files, so it would never report a prefix that covers none.
        return text


class SourcePath(Kind):
    """The path of a file or folder to download. The command gets the text, in which escapes mean nothing."""

    def read(self, line: _Line, text: str) -> str:
        """See `Kind.read`."""
        if not spelling.is_plain(text):
            lookup = line.lookup(lambda options: options.get("at") is not None)
            spelling.refuse_other_spelling(line.client, encode_name(name_of(os.fsencode(text))), lookup)
        return text


class TargetPath(Kind):
    """The path to upload to. The command gets the text, in which escapes mean nothing."""

    def read(self, line: _Line, text: str) -> str:
        """See `Kind.read`."""
        line.refuse_local_target(text)
        return text


class Operands(Kind):
    """Several words, of which some are local paths. ``in_cluster`` takes their number, and selects the others."""

    def __init__(self, kind: Kind, in_cluster: Callable[[int], slice]) -> None:
        self.kind: Final = kind
        self._in_cluster: Final = in_cluster

    def read_all(self, line: _Line, texts: Sequence[str]) -> tuple[bytes | str, ...]:
        """See `Kind.read_all`."""
        chosen = self._in_cluster(len(texts))
        values: list[bytes | str] = [*texts]
        values[chosen] = self.kind.read_all(line, texts[chosen])
        return tuple(values)
