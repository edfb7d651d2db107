"""The help of the commands of ``bin/fs`` that take the name of a file."""

from __future__ import annotations

import click


class FileCommand(click.Command):
    """A command for files. Its help shows how to pass content, and a name that begins with a dash."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write examples; see click."""
        arguments = [each for each in self.params if isinstance(each, click.Argument)]
        others = [each.human_readable_name for each in arguments[1:] if each.required]
        examples = []
        if arguments[-1].name == "content":
            others.append("< FILE")
            examples.append((" ".join((ctx.command_path, "NAME", *others)), "Take the content from FILE."))
        examples.append((" ".join((ctx.command_path, "-- -x", *others)), "Put -- before a name that begins with -."))
        with formatter.section("Examples"):
            formatter.write_dl(examples, col_max=40)
