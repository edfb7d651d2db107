"""The first user, expiries, grants, replacing one's own secrets, and the record of who has set and used a secret."""

import attrs
import pytest

from fileserver.model.access.revocations import HASHES_MAX
from fileserver.model.access.users import ANYONE, BY_CERTIFICATE, OWN_REPLACEMENTS_MAX, SETTINGS_BYTES_MAX, Author
from fileserver.model.commands import (
    BeginImport,
    EndImport,
    ExpireUser,
    Grant,
    NoteUse,
    RemoveUser,
    ReplaceSecret,
    RevokeSecrets,
    SetKey,
    SetUser,
    SetUserWithExpiry,
    Write,
)
from fileserver.model.errors import DENIED, Invalid, Reason
from fileserver.model.keeping.kept import DAY_US
from fileserver.model.versions import PREVIOUS_VERSION, SUPPORTED_VERSION
from fileserver.store.invariants.small_tables import check_users
from tests.support.store.commands import by, new_store, propose, restored, run, saved_settings
from tests.support.store.users import AS_OPERATOR, hashed, token

TODAY_US = 20_000 * DAY_US
KEY = b"0123456789abcdefghij"
BEYOND_OWN = Invalid(Reason.EXPIRY_BEYOND_OWN)


class People:
    """A store with the admin root, whose clock and date advance together."""

    def __init__(self, cluster_version=SUPPORTED_VERSION):
        self.store = new_store(cluster_version=cluster_version)
        self.clock_us = 1
        self.events = []
        self.store.on_rights_changed = lambda _session, _proposal, command: self.events.append(command)
        assert self.add(b"root", b"admin ", author=None) == 0

    @property
    def date_us(self):
        return TODAY_US + self.clock_us

    def __getitem__(self, name):
        return self.store.users.by_name[name]

    def signed_in(self, name):
        return Author(name, self[name].credential)

    def do(self, author, command, ahead_us=0):
        author = self.signed_in(author) if isinstance(author, bytes) else author
        (result,) = run(
            self.store, by(author, propose(command)), clock_us=self.clock_us, date_us=self.date_us + ahead_us
        )
        check_users(self.store.users)
        return result

    def add(self, name, *settings, days=None, author=b"root"):
        content = b"\n".join((token(name), *settings))
        if days is None:
            return self.do(author, SetUser(name, content, exists=False))
        return self.do(author, SetUserWithExpiry(name, content, False, days * DAY_US, days > 0))

    def expire_in(self, name, days, author=b"root"):
        return self.do(author, SetUserWithExpiry(name, b"", True, days * DAY_US, days > 0))

    def may_write(self, author, name=b"docs/a"):
        return self.do(author, Write(name, b"x")) != DENIED


@pytest.fixture
def people():
    return People()


def test_the_first_user_shuts_out_everybody_else(people):
    assert [*people.store.users.by_name] == [b"root"]
    assert not people.may_write(None)


def test_an_old_log_still_gives_the_first_user_an_open_cluster():
    people = People(PREVIOUS_VERSION)
    people.store.upgrade(SUPPORTED_VERSION)
    assert people.may_write(None)
    assert people[b"root"].token_set_by == b""


@pytest.mark.parametrize(
    "command", [SetUser(ANYONE, b"write docs/", exists=True), Grant(ANYONE, b"write docs/", False)]
)
def test_anyone_can_be_changed_and_removed_without_being_added(people, command):
    people.events.clear()
    assert people.do(None, RemoveUser(ANYONE)) == DENIED
    assert (people.do(b"root", RemoveUser(ANYONE)), people.events) == (0, [])
    assert people.do(None, command) == DENIED
    assert people.do(b"root", command) == 0
    assert people.may_write(None)


def test_an_expired_user_has_no_rights_until_the_expiry_is_postponed(people):
    people.add(b"anna", b"admin ", days=2)
    people.do(b"root", SetKey(b"anna", KEY))
    people.do(b"root", ReplaceSecret(b"anna", hashed(b"new"), False, 10**6))
    people.do(b"root", SetUser(ANYONE, b"write docs/", exists=True))
    authors = [Author(b"anna", each) for each in (BY_CERTIFICATE, *people[b"anna"].credentials)]
    assert people[b"anna"].expires_us == people.date_us + 2 * DAY_US
    assert all(map(people.may_write, authors))
    assert not [*people.store.users.expiring_by(people.date_us + DAY_US)]

    people.clock_us += 2 * DAY_US
    (due,) = people.store.users.expiring_by(people.date_us)
    assert people.do(None, ExpireUser(due.name, due.expires_us)) == 0
    assert not any(map(people.may_write, authors))
    assert b"anna" not in {author.name for author, _ in people.store.users.full_admins()}
    assert restored(people.store.snapshot()).users.rights(authors[1]) == people.store.users.rights(authors[1])
    assert people.expire_in(b"anna", 1, author=b"anna") == DENIED

    people.expire_in(b"anna", 0)
    assert all(map(people.may_write, authors))


def test_an_expiry_that_was_postponed_meanwhile_does_not_take_effect(people):
    people.add(b"anna", b"write docs/", days=1)
    late = ExpireUser(b"anna", people[b"anna"].expires_us)
    people.expire_in(b"anna", 5)
    people.events.clear()
    assert (people.do(None, late), people.events) == (0, [])
    assert people.may_write(b"anna")
    people.do(b"root", RemoveUser(b"anna"))
    assert people.do(None, late) == 0


def test_a_date_that_has_passed_takes_effect_at_once_but_not_after_a_jump_of_the_clock(people):
    people.add(b"anna", b"write docs/")
    tomorrow = SetUserWithExpiry(b"anna", b"", True, people.date_us + DAY_US, False)
    people.do(b"root", tomorrow, ahead_us=365 * DAY_US)
    assert people.may_write(b"anna")
    people.do(b"root", attrs.evolve(tomorrow, expiry_us=people.date_us - DAY_US))
    assert not people.may_write(b"anna")


def test_now_takes_effect_at_once_even_after_an_outage(people):
    people.add(b"anna", b"write docs/")
    people.do(b"root", SetUserWithExpiry(b"anna", b"", True, 0, True), ahead_us=DAY_US)
    assert not people.may_write(b"anna")


def test_other_changes_leave_the_expiry_alone(people):
    people.add(b"anna", b"write docs/", days=1)
    expires_us = people[b"anna"].expires_us
    for command in (SetUser(b"anna", b"read \n" + token(b"x"), True), Grant(b"anna", b"read a/", False)):
        people.do(b"root", command)
    assert people[b"anna"].expires_us == expires_us
    people.do(b"root", RemoveUser(b""))
    assert not people.store.users.expiries


def test_a_folder_admin_cannot_outlive_their_expiry(people):
    people.add(b"boss", b"admin docs/", days=30)
    people.add(b"old", b"read docs/", days=90)
    assert people.add(b"heir", b"admin docs/", author=b"boss") == 0
    assert people[b"heir"].expires_us == people[b"boss"].expires_us
    for days in (0, 31):
        assert people.add(b"other", b"read docs/", days=days, author=b"boss") == BEYOND_OWN
        assert people.expire_in(b"boss", days, author=b"boss") == BEYOND_OWN
        assert people.expire_in(b"boss", days, author=b"heir") == BEYOND_OWN
    assert people.expire_in(b"old", 91, author=b"boss") == BEYOND_OWN
    assert people.expire_in(b"old", 60, author=b"boss") == 0, "that is earlier than before"
    assert people.expire_in(b"root", 60, author=b"boss") == DENIED
    assert people.do(b"boss", SetUser(ANYONE, b"read docs/", exists=False)) == 0
    assert people[ANYONE].expires_us == 0
    assert people.do(b"boss", Grant(ANYONE, b"admin docs/", False)) == 0
    assert people.expire_in(b"boss", 0, author=None) == DENIED
    assert people.expire_in(ANYONE, 1) == Invalid(Reason.ANYONE_CANNOT_EXPIRE)


def test_an_admin_of_all_files_who_expires_can_add_lasting_users_but_postpone_nobody(people):
    people.add(b"hired", b"admin ", days=30)
    assert people.add(b"service", b"read ", author=b"hired") == 0
    assert people[b"service"].expires_us == 0
    assert people.expire_in(b"hired", 0, author=b"hired") == BEYOND_OWN


def test_a_restore_keeps_the_dates_and_expires_those_who_are_due(people):
    people.add(b"anna", b"write docs/", days=1)
    people.add(b"bob", b"write docs/", days=9)
    people.do(None, NoteUse(b"bob", people[b"bob"].credential))
    later = People()
    later.clock_us += 2 * DAY_US
    later.do(AS_OPERATOR, BeginImport(b"backup", 0))
    assert later.do(AS_OPERATOR, EndImport(b"backup", saved_settings(people.store))) == 0
    assert (later.may_write(b"anna"), later.may_write(b"bob")) == (False, True)
    assert attrs.evolve(later[b"bob"], credential=0) == attrs.evolve(people[b"bob"], credential=0)


def test_a_grant_leaves_the_other_permissions(people):
    people.add(b"anna", b"read a/", b"backup")
    people.events.clear()
    for _ in range(2):
        assert people.do(b"root", Grant(b"anna", b"write docs/\nread a/", False)) == 0
    assert people[b"anna"].permissions == ((b"read", b"a/"), (b"backup", b""), (b"write", b"docs/"))
    for _ in range(2):
        assert people.do(b"root", Grant(b"anna", b"read a/\nread docs/", True)) == 0
    assert people[b"anna"].permissions == ((b"backup", b""), (b"write", b"docs/"))
    assert len(people.events) == 2


@pytest.mark.parametrize(
    ("author", "command", "result"),
    [
        (b"boss", Grant(b"anna", b"read other/", False), DENIED),
        (b"boss", Grant(b"root", b"read docs/", False), DENIED),
        (b"boss", Grant(b"anna", b"backup", False), DENIED),
        (b"anna", Grant(b"anna", b"write docs/", False), DENIED),
        (b"boss", Grant(b"anna", b"read docs/", True), Invalid(Reason.LAST_PERMISSION)),
        (b"root", Grant(b"anna", b"read docs/", True), 0),
        (b"root", Grant(b"nobody", b"read docs/", False), Invalid(Reason.NO_USER)),
        (b"root", Grant(b"root", b"admin ", True), Invalid(Reason.NO_ADMIN)),
        *(
            (b"root", Grant(b"anna", text, False), Invalid(Reason.BAD_USER))
            for text in (b"", b"x", b"read \ntoken a b")
        ),
    ],
)
def test_who_may_grant_what(people, author, command, result):
    people.add(b"boss", b"admin docs/")
    people.add(b"anna", b"read docs/")
    assert people.do(author, command) == result


@pytest.mark.parametrize("has_limit", [False, True])
def test_a_folder_admin_can_close_a_public_folder_and_open_it_again(people, has_limit):
    people.add(b"boss", b"admin docs/")
    if has_limit:
        people.do(b"root", SetUser(ANYONE, b"requests 9", exists=True))
    for is_removal in (False, True, False, True):
        assert people.do(b"boss", Grant(ANYONE, b"write docs/", is_removal)) == 0
        assert people.may_write(None) != is_removal
    assert (ANYONE in people.store.users.by_name) == has_limit


def test_an_expired_admin_does_not_count_as_the_remaining_one(people):
    people.add(b"former", b"admin ")
    people.do(b"root", SetUserWithExpiry(b"former", b"", True, 1, False))
    assert people.do(b"root", RemoveUser(b"root")) == Invalid(Reason.NO_ADMIN)
    people.do(b"root", SetUserWithExpiry(b"root", b"", True, 1, False))
    assert people.do(AS_OPERATOR, RemoveUser(b"former")) == 0


def test_grants_cannot_add_up_to_more_than_a_user_can_have(people):
    people.add(b"anna", b"read " + b"a" * (SETTINGS_BYTES_MAX // 2))
    more = Grant(b"anna", b"read " + b"b" * (SETTINGS_BYTES_MAX // 2), False)
    assert people.do(b"root", more) == Invalid(Reason.TOO_MANY_PERMISSIONS, (SETTINGS_BYTES_MAX,))


def test_a_user_replaces_their_own_secrets_five_times_a_day(people):
    people.add(b"anna")
    assert people.do(b"anna", ReplaceSecret(b"anna", KEY, True)) == DENIED, "she has no key"
    people.do(b"root", SetKey(b"anna", KEY))
    assert people.do(b"anna", ReplaceSecret(b"anna", KEY + b"2", True)) == 0
    for number in range(HASHES_MAX):
        people.clock_us += DAY_US // (HASHES_MAX + 1)
        result = people.do(b"anna", ReplaceSecret(b"anna", hashed(b"%d" % number), False))
        is_allowed = number < OWN_REPLACEMENTS_MAX - 1
        assert result == (0 if is_allowed else Invalid(Reason.TOO_MANY_REPLACEMENTS, (OWN_REPLACEMENTS_MAX,)))
    assert people.store.users.revoked.of(b"anna").include(KEY)
    people.clock_us += DAY_US // 10
    assert people.do(b"anna", ReplaceSecret(b"anna", hashed(b"tomorrow"), False)) == 0
    assert (people[b"anna"].token_set_by, people[b"anna"].key_set_by) == (b"anna", b"anna")


def test_only_the_current_token_replaces_secrets_and_only_its_own(people):
    people.add(b"anna", b"write docs/")
    people.add(b"bob", b"write docs/")
    old_token = people.signed_in(b"anna")
    people.do(b"root", SetKey(b"anna", KEY))
    people.do(b"root", ReplaceSecret(b"anna", hashed(b"new"), False, 100))
    key = Author(b"anna", people[b"anna"].key_credential)
    for author in (old_token, key, Author(b"anna", BY_CERTIFICATE), Author(b"anna"), b"bob", None):
        assert people.do(author, ReplaceSecret(b"anna", hashed(b"stolen"), False)) == DENIED


def test_admins_replace_their_own_secrets_without_a_limit(people):
    people.add(b"boss", b"admin docs/")
    for number in range(2 * OWN_REPLACEMENTS_MAX):
        assert people.do(b"boss", ReplaceSecret(b"boss", hashed(b"%d" % number), False)) == 0


def test_each_secret_has_its_setter_and_its_day_of_use(people):
    people.add(b"anna", b"read docs/")
    people.do(AS_OPERATOR, SetKey(b"anna", KEY))
    with_token = people.signed_in(b"anna")
    with_key = Author(b"anna", people[b"anna"].key_credential)
    first_us = people.date_us
    for _ in range(2):
        people.do(None, NoteUse(b"anna", with_token.credential))
        people.clock_us += DAY_US // 3
    assert (people[b"anna"].token_used_us, people[b"anna"].key_used_us) == (first_us, 0)
    assert people.store.users.is_new_use(with_key, people.date_us)
    assert people.store.users.is_new_use(with_token, people.date_us + DAY_US)
    people.do(None, NoteUse(b"anna", with_key.credential))
    anna = people[b"anna"]
    assert (anna.token_set_by, anna.key_set_by, anna.key_used_us) == (b"root", b"operator", people.date_us)
    saved = anna.for_backup(people.clock_us, with_keys=False)
    assert (saved.key_set_by, saved.key_used_us, saved.token_used_us) == (b"", 0, first_us)

    people.do(b"root", RevokeSecrets(b"anna"))
    people.do(b"root", SetUser(b"anna", b"token ", exists=True))
    for author in (with_token, with_key, AS_OPERATOR, Author(b"nobody", 1)):
        people.do(None, NoteUse(author.name, author.credential))
    anna = people[b"anna"]
    assert (anna.token_set_by, anna.key_set_by, anna.token_used_us, anna.key_used_us) == (b"", b"", 0, 0)


def test_the_status_names_those_who_expire_within_a_week_if_they_are_active(people):
    for name, days in {b"active": 20, b"idle": 20, b"gone": 20, b"later": 30}.items():
        people.add(name, b"read ", days=days)
    people.do(None, NoteUse(b"gone", BY_CERTIFICATE))
    people.clock_us += 10 * DAY_US
    for name in (b"active", b"later"):
        people.do(None, NoteUse(name, BY_CERTIFICATE))
    assert people.store.users.first_expiring(people.date_us) == []
    assert people.store.users.first_expiring(people.date_us + 4 * DAY_US) == ["active"]
