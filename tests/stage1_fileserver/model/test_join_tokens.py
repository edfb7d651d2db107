"""Join tokens as text, and their signatures."""

import string

import pytest

from fileserver.config import Address
from fileserver.model.access.join_tokens import JoinToken, Terms, pin_of

SECRET = bytes(32)
TERMS = Terms(1_800_000_000, 3)
TOKEN = JoinToken(pin_of(b"ca"), TERMS.signed(SECRET), (Address("10.0.0.1", 8080), Address("fd00::2", 7000)))


def test_a_token_is_one_word_that_survives_being_pasted():
    text = TOKEN.text()
    assert text.isalnum()
    assert JoinToken.parse(f" {text[:80]}\r\n{text[80:].upper()}\n") == TOKEN


def test_every_typo_and_truncation_is_noticed():
    text = TOKEN.text()
    for at in range(len(text)):
        typos = [text[:at] + each + text[at + 1 :] for each in string.ascii_lowercase[:8] + "0ü" if each != text[at]]
        for wrong in (text[:at], text[:at] + text[at + 1 :], *typos):
            with pytest.raises(ValueError, match=r"^(this isn't a join token|the join token is mistyped)"):
                JoinToken.parse(wrong)


def test_only_the_secret_makes_tickets():
    assert Terms.of(TOKEN.ticket, SECRET) == TERMS
    assert Terms.of(TOKEN.ticket, b"other") is None
    for at in range(len(TOKEN.ticket)):
        changed = bytearray(TOKEN.ticket)
        changed[at] ^= 1
        assert Terms.of(bytes(changed), SECRET) is None
        assert Terms.of(TOKEN.ticket[:at], SECRET) is None
