"""The cache of missing names and listings, without a mount."""

from fileserver.model.files import FOLDER
from fileserver.mount.answers import BYTES_MAX, CACHE_SECONDS, Answers

DIRECTORY = 7


def remember(answers, name, *names):
    with answers.asking(name, DIRECTORY) as keep:
        keep([(each, FOLDER) for each in names])


def has(answers, name):
    return answers.get(name, DIRECTORY) is not None


def test_an_event_discards_the_answers_that_it_has_overtaken():
    answers = Answers(lambda: 0, BYTES_MAX)
    with answers.asking(b"a/f", DIRECTORY) as keep:
        answers.forget(b"a/f", exists=True)
        with answers.asking(b"a/f", DIRECTORY):
            keep(())
            assert not has(answers, b"a/f")


def test_overlapping_questions_do_not_displace_each_other():
    answers = Answers(lambda: 0, BYTES_MAX)
    with answers.asking(b"f", DIRECTORY) as keep, answers.asking(b"f", DIRECTORY):
        keep(())
    assert has(answers, b"f")


def test_a_new_file_brings_all_its_folders():
    answers = Answers(lambda: 0, BYTES_MAX)
    for name in (b"", b"a", b"a.txt"):
        remember(answers, name)
    answers.forget(b"a/b/f", exists=True)
    assert [has(answers, name) for name in (b"", b"a", b"a.txt")] == [False, False, True]


def test_only_a_removal_outdates_the_listings_further_up():
    """rclone#9856."""
    answers = Answers(lambda: 0, BYTES_MAX)
    remember(answers, b"", b"a/")
    remember(answers, b"a/", b"a/f")
    answers.forget(b"a/f", exists=True)
    assert [has(answers, b""), has(answers, b"a/")] == [True, False]
    answers.forget(b"a/f")
    assert not has(answers, b"")


def test_an_answer_is_for_one_directory_and_a_limited_time():
    now = 0
    answers = Answers(lambda: now, BYTES_MAX)
    remember(answers, b"a/f")
    assert answers.get(b"a/f", DIRECTORY + 1) is None
    now = CACHE_SECONDS
    assert not has(answers, b"a/f")


def test_the_oldest_answers_make_room():
    answers = Answers(lambda: 0, 10_000)
    for number in range(1000):
        remember(answers, b"%d" % number)
        assert answers.size_bytes <= 10_000
    assert [has(answers, b"0"), has(answers, b"999")] == [False, True]
