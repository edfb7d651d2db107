"""Part 1."""

from io import BytesIO

from fileserver.model.commands import ANY_VERSION, KEEP_EXPTIME, Append, Cas, Delete, Proposal, Write
from fileserver.model.content.contents import bytes_of
from fileserver.model.errors import NOT_FOUND, WrongVersion
from fileserver.model.files import remaining_seconds, with_flags
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.content.blob_table import BlobTable, Sealer
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from tests.course import rules
from tests.course.checks import check
from tests.course.mistakes import demand

SECOND = 1_000_000


class Session:
    """A new store, whose commands and results go into the story. Its changes get the versions 1, 2, 3 and so on."""

    def __init__(self, story):
        self.story = story
        self.store = Store(History(), Sealer(BlobTable()))
        self.store.upgrade(SUPPORTED_VERSION)

    def run(self, text, command):
        payload = encode_batch([Proposal((command,))], SUPPORTED_VERSION)
        self.story.say("client", text)
        (result,) = self.store.apply(self.story.now_us, 1, BytesIO(payload))
        self.story.say("store", describe(result))
        return result

    def write(self, name, exptime=0, attributes=()):
        return self.run(f"write {name}, exptime {exptime}", Write(name.encode(), b"old", exptime, attributes))

    def cas(self, name, version):
        return self.run(f"cas {name}, version {version}", Cas(name.encode(), b"new", version, 0, ()))

    def delete(self, name, version=ANY_VERSION):
        which = "ANY_VERSION" if version == ANY_VERSION else f"version {version}"
        return self.run(f"delete {name}, {which}", Delete(name.encode(), version))

    def append(self, name, exptime=KEEP_EXPTIME):
        which = "KEEP_EXPTIME" if exptime == KEEP_EXPTIME else f"exptime {exptime}"
        return self.run(f"append to {name}, {which}", Append(name.encode(), b"+", 1 << 20, exptime))

    def file(self, name):
        return self.store.lookup(name.encode())

    def expect_files(self, now_us, names):
        """Let time pass, and compare which of the files a to d exist."""
        self.story.now_us = now_us
        self.store.advance(now_us)
        found = [name for name in "abcd" if self.file(name)]
        demand(found == [*names], f"At {now_us} microseconds, your store has the files {found} instead of {[*names]}.")


def describe(result):
    if isinstance(result, WrongVersion):
        return f"refused with {result!r}"
    return "refused with NOT_FOUND" if result == NOT_FOUND else f"OK {result}"


def expect(result, expected):
    demand(result == expected, f'Your store answered "{describe(result)}" instead of "{describe(expected)}".')


@check(1, rules.EXPIRY)
def expiring_at_the_deadline(story):
    """File a is written to expire in two seconds, and file b to stay."""
    session = Session(story)
    story.now_us = 5
    session.write("a", exptime=2)
    session.write("b")
    session.expect_files(2 * SECOND + 4, "ab")
    session.expect_files(2 * SECOND + 5, "b")
    session.expect_files(1_000 * SECOND, "b")


@check(1, rules.EXPIRY)
def expiring_several_files(story):
    """Four files expire after 3, 1, 9 and 3 seconds. Each expiry is a change, so it takes a version."""
    session = Session(story)
    for name, exptime in zip("abcd", (3, 1, 9, 3), strict=True):
        session.write(name, exptime)
    session.expect_files(3 * SECOND, "c")
    expect(session.write("b"), 8)
    session.expect_files(9 * SECOND, "b")


@check(1, rules.EXPIRY)
def the_remaining_seconds(_story):
    """A client asks how long a file has left. The answer is rounded up, and 0 means that it never expires."""
    for deadline_us, clock_us, seconds in ((0, 5, 0), *((3 * SECOND, *each) for each in REMAINING)):
        found = remaining_seconds(deadline_us, clock_us)
        text = f"remaining_seconds({deadline_us}, {clock_us}) returns {found!r} instead of {seconds}."
        demand(found == seconds and isinstance(found, int), text)


REMAINING = ((0, 3), (1, 3), (SECOND, 2), (3 * SECOND - 1, 1), (3 * SECOND, 1))


@check(1, rules.VERSIONS)
def compare_and_swap(story):
    """A client replaces a file, with its present version and with others."""
    session = Session(story)
    session.write("a")
    expect(session.cas("a", 1), 2)
    expect(session.cas("a", 1), WrongVersion(2))
    expect(session.cas("a", 3), WrongVersion(2))
    expect(session.cas("b", 1), NOT_FOUND)


@check(1, rules.VERSIONS)
def creating_a_file_once(story):
    """Two clients try to create the same file with version 0."""
    session = Session(story)
    expect(session.cas("a", 0), 1)
    expect(session.cas("a", 0), WrongVersion(1))


@check(1, rules.VERSIONS)
def deleting(story):
    """A client deletes files, with and without naming their versions."""
    session = Session(story)
    session.write("a")
    session.write("b")
    expect(session.delete("a", 2), WrongVersion(1))
    expect(session.delete("a", 0), WrongVersion(1))
    expect(session.delete("a", 1), 0)
    expect(session.delete("b"), 0)
    expect(session.delete("b"), NOT_FOUND)


@check(1, rules.APPENDING)
def appending(story):
    """A client appends to a missing file, and to one that has attributes."""
    session = Session(story)
    expect(session.append("a"), 1)
    session.write("b", attributes=with_flags(7))
    expect(session.append("b"), 3)
    content = bytes_of(session.file("b").content)
    demand(content == b"old+", f"The file has the content {content!r} instead of b'old+'.")
    demand(session.file("b").attributes == with_flags(7), "Your append lost the file's attributes.")


@check(1, rules.APPENDING)
def appending_and_expiry(story):
    """Three files would expire after 5 seconds. Appends keep, remove and replace that expiry, and create a fourth."""
    session = Session(story)
    for name in "abc":
        session.write(name, exptime=5)
    story.now_us = SECOND
    for name, exptime in zip("abcd", (KEEP_EXPTIME, 0, 7, KEEP_EXPTIME), strict=True):
        session.append(name, exptime)
    session.expect_files(5 * SECOND - 1, "abcd")
    session.expect_files(5 * SECOND, "bcd")
    session.expect_files(8 * SECOND - 1, "bcd")
    session.expect_files(8 * SECOND, "bd")
