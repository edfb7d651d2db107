"""Shell completion, including the names of files in the cluster.

Click finds the candidates. Its own scripts can't be used: they fail for a program called ``bin/fs``, put a space after
a folder, and don't quote.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from typing import Final

import click
from click.core import ParameterSource

from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.spelling import with_spaces
from fileserver.cli.terminal import visible
from fileserver.client import FileInfo
from fileserver.client.arguments import encode_prefix
from fileserver.client.results import described
from fileserver.client.session import run, versions_in
from fileserver.model.files import VERSION_MAX
from fileserver.model.names import name_of, stem_of
from fileserver.model.queries import ListAllVersions

_TIMEOUT_SECONDS: Final = 1.0
_CURSOR: Final = "\0"
"""Marks the end of the line, so that the last word exists even if it is empty. No argument can contain it."""
_FOR_DELETED_FILES: Final = ("versions", "undo", "revert", "purge")
"""The commands that take the names of deleted files even without ``--at``."""
_LOCAL: Final = "local"
"""The first line of the output if the shell should complete local files."""

_SCRIPTS: Final = {
    # macOS has bash 3.2, which lacks mapfile and compopt. There, all completions share the same options.
    "bash": r"""
_quintet_fs() {
    local kind word
    COMPREPLY=()
    {
        read -r kind
        while IFS= read -r word; do COMPREPLY+=("$word"); done
    } < <("${1/#\~/$HOME}" complete --bash-word="$2" -- "${COMP_LINE:0:COMP_POINT}" </dev/null 2>/dev/null)
    if ! type compopt >/dev/null 2>&1; then
        return
    elif [[ $kind == local ]]; then
        compopt -o default
    elif [[ ${COMPREPLY[0]-} == */ ]]; then
        compopt -o nospace
    fi
}
if type compopt >/dev/null 2>&1; then
    complete -F _quintet_fs fs quintet-fs
else
    complete -o default -o nospace -F _quintet_fs fs quintet-fs
fi
""",
    "zsh": r"""
_quintet_fs() {
    local -a lines
    local line="${words[1,CURRENT-1]} $QIPREFIX$PREFIX"
    lines=(${(f)"$(${${(Q)words[1]}/#\~/$HOME} complete -- "$line" </dev/null 2>/dev/null)"})
    if [[ $lines[1] == local ]]; then
        _files
    elif (( $#lines > 1 )); then
        shift lines
        compadd -S '' -- ${(M)lines:#*/}
        compadd -- ${lines:#*/}
    fi
}
compdef _quintet_fs fs quintet-fs
""",
    "fish": r"""
function __quintet_fs
    set -l program (string replace -r '^~' $HOME -- (commandline -opc)[1])
    set -l lines ($program complete -- (commandline -pc | string collect) </dev/null 2>/dev/null)
    if test "$lines[1]" = local
        __fish_complete_path (commandline -ct)
    else
        string join \n -- $lines[2..]
    end
end
complete -c fs -f -a '(__quintet_fs)'
complete -c quintet-fs -f -a '(__quintet_fs)'
""",
}


@click.command()
@click.argument("shell", type=click.Choice([*_SCRIPTS]))
def completion(shell: str) -> None:
    """Print a shell's tab completion script.

    It completes commands, options, and the names of files in the cluster.

    \b
    bash:  eval "$(quintet-fs completion bash)"
    zsh:   autoload -Uz compinit && compinit && eval "$(quintet-fs completion zsh)"
    fish:  quintet-fs completion fish | source
    """  # noqa: D301 - click needs the backspace
    click.echo(_SCRIPTS[shell].strip())


@click.command(hidden=True)
@click.argument("line")
@click.option("--bash-word", help="The end of the line that bash will replace.")
@click.pass_context
def complete(context: click.Context, line: str, bash_word: str | None) -> None:
    """Print "local" or "words", and then the candidates for the last word of a command line."""
    from click.shell_completion import ShellComplete  # noqa: PLC0415 - it takes time, and few need it

    *words, incomplete = _split(line)
    program = context.find_root()
    arguments = [os.path.expanduser(each) for each in words[1:]]
    items = ShellComplete(program.command, {}, program.command_path, "").get_completions(arguments, incomplete)
    candidates = [each.value for each in items if each.type == "plain"]
    kind = _LOCAL if len(candidates) < len(items) else "words"
    if bash_word is not None:
        candidates = [*map(_bash_quoting(line, incomplete, bash_word), candidates)]
    sys.stdout.buffer.write(os.fsencode("".join(f"{each}\n" for each in (kind, *candidates))))


def _split(line: str) -> list[str]:
    from click.shell_completion import split_arg_string  # noqa: PLC0415 - it takes time, and few need it

    *words, last = split_arg_string(line + _CURSOR)
    return [*words, last.removesuffix(_CURSOR)]


def _bash_quoting(line: str, incomplete: str, word: str) -> Callable[[str], str]:
    """Return a function that turns a candidate into what replaces ``word``. Bash splits at quotes, colons and more."""
    before = line.removesuffix(word)
    kept = _split(before)[-1]
    skipped = len(kept) if incomplete.startswith(kept) else 0
    is_quoted = len(_split(f"{before}x y")) == len(_split(before))
    if not is_quoted:
        return lambda candidate: re.sub(r"[^\w%+,./:=@\x80-\U0010ffff-]", r"\\\g<0>", candidate[skipped:])
    return lambda candidate: _within_quotes(candidate[skipped:], "'" if before.endswith("'") else '"')


def _within_quotes(text: str, quote: str) -> str:
    """Return text as it has to follow an opening quote in bash."""
    if quote == "'":
        text = text.replace("'", r"'\''")
    else:
        # In double quotes, a backslash keeps ! from expanding the history, but stays in the word. So leave the quotes.
        text = re.sub("!(?=.)", r'"\\!"', re.sub(r'[\\"$`]', r"\\\g<0>", text))
    # Readline takes a quote at either end of the text for the opening or the closing one.
    opening = quote if text.startswith(quote) else ""
    closing = quote if text.endswith(quote) else ""
    return opening + text + closing


def complete_name(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the names of the files and folders that begin with a word, with spaces as in a terminal."""
    prefix = encode_prefix(os.fsencode(incomplete))
    # The word stays as it was typed. With a character in its place, a space that follows it isn't at the start.
    rests = (with_spaces("-" + each.name.removeprefix(prefix).decode())[1:] for each in _entries(context, prefix))
    names = (incomplete + rest for rest in rests)
    return [name for name in names if visible(name) == name]


def complete_path(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the paths of the files and folders that begin with a word."""
    paths = (each.path for each in _entries(context, stem_of(name_of(os.fsencode(incomplete)))))
    return [each for each in paths if each.startswith(incomplete) and each.isprintable()]


def _entries(context: click.Context, prefix: bytes) -> tuple[FileInfo, ...]:
    """List a folder of the cluster that the line names. The scripts hide errors."""
    program = context.find_root()
    is_patient = program.get_parameter_source("timeout") is ParameterSource.COMMANDLINE
    options = program.params if is_patient else program.params | {"timeout": _TIMEOUT_SECONDS}
    assert program.command.callback is not None, "it sets the options for connections"
    program.invoke(program.command.callback, **options)
    cluster: ClusterAccess = program.obj
    with cluster.connected() as client:
        entries = {each.name: each for each in client.dir(prefix)}
        if context.command.name in _FOR_DELETED_FILES or context.params.get("at") is not None:
            query = ListAllVersions(VERSION_MAX, with_folders=True, only_deleted=True, prefix=prefix)
            deleted = versions_in(run(client.session.call(query)))
            entries |= {each.name: described(each.name, each.file) for each in deleted}
        return tuple(entries.values())
