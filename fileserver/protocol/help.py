"""The text that `help` shows."""

from __future__ import annotations

from typing import Final

from fileserver.protocol.grammar import EVERYDAY, GRAMMAR

_TEMPLATE: Final = """\
{everyday}

After write, cas and append, the content follows on a line of its own.
For example, type the first two lines, and the server answers with the third:
  write greeting 5
  hello
  OK 1

{others}
once <client> <number> <change>              make a change once, see below

<name>      a file's path, with %20 for a space; a folder ends in /
<version>   in read, range and info, @7 means: as the file was at version 7
<target>    the new name or prefix; a file that is there is replaced
<numbytes>  size of the content in bytes, without the line end after it
<exptime>   seconds until the file expires; 0 means never. Without it a file
            never expires, but append leaves the expiry as it is. So do write
            and cas with the exptime keep. incr applies it only to a new file.

If a reply is lost, the change may have been made or not. To send it again
safely, begin with a name of your own and a number, one higher each time:
  once anna 1 delete greeting
The same request again gets the same reply, and the change is made once.
Only the last reply is remembered, so wait for it before the next number.

Replies:
  OK [<version>]                           the change was made
  OK <number of files>                     for the requests that end in -all
  CONTENTS <version> <numbytes> <exptime>  the content is on the next line
  VALUE <version> <number>                 the counter after incr
  STAT <version> <numbytes> <exptime>
  LIST <numbytes>                          a line for each file follows:
                                           <name> <version> <size> <exptime>
  INFO <numbytes>                          a JSON object follows
  DIR <numbytes>                           one for each file and folder follows
  LOG <numbytes>                           a line for each change follows:
                     <version> <what> <name> <numbytes> <seconds ago> <client>
  ERR_FILE_NOT_FOUND                       there is no such file
  ERR_GONE <version>                       the history begins with this version
  ERR_VERSION <version>                    the file has this version, not yours
  ERR_CMD_ERR <why>                        the request is wrong
  ERR_DENIED <why>                         you need a permission, or a token
  ERR_INTERNAL <why>                       the request could not be executed
  ERR_BUSY <seconds> <why>                 overloaded: try again later
  ERR_REDIRECT <host:port>                 ask this server instead
"""
_LINES: Final = {word: f"{syntax.usage:<44} {syntax.summary}" for word, syntax in GRAMMAR.items() if syntax.summary}
_EVERYDAY: Final = "\n".join(_LINES[word] for word in EVERYDAY)
_OTHERS: Final = "\n".join(line for word, line in _LINES.items() if word not in EVERYDAY)
_TEXT: Final = _TEMPLATE.format(everyday=_EVERYDAY, others=_OTHERS).replace("\n", "\r\n").encode()
HELP_REPLY: Final = b"HELP %d\r\n%b\r\n" % (len(_TEXT), _TEXT)
