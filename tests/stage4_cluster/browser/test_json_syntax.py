"""The editor locates a syntax error in JSON by itself, so every browser names the same line."""

import json
import random

from fileserver import testing

DOCUMENT = json.dumps({"a": [1, -2.5e3, [], {}], 'b"\\': {"c": None, "d": [True, "é, ]"]}, "e": "x"}, indent=1)
LOCATE = """async (texts) => {
    const folder = document.querySelector("script").src.replace("main.js", "");
    const { jsonErrorPosition } = await import(`${folder}file/json_syntax.js`);
    return texts.map(jsonErrorPosition);
}"""


def damaged(seed):
    dice = random.Random(seed)
    at = dice.randrange(len(DOCUMENT))
    return DOCUMENT[:at] + dice.choice(["", *"\"',:[]{}\\x0\n"]) + DOCUMENT[at + dice.randrange(2) :]


def error_line(text):
    try:
        json.loads(text)
    except json.JSONDecodeError as error:
        is_trailing_comma = text[error.pos :].lstrip(", \n").startswith(("]", "}"))
        # Since 3.13, Python points at such a comma instead of the bracket.
        return None if is_trailing_comma else error.lineno
    return None


def test_the_line_is_the_one_that_python_names(browser):
    lines = {text: line for text in map(damaged, range(2000)) if (line := error_line(text))}
    with testing.cluster() as cluster, browser.new_page() as page:
        page.goto(cluster.url())
        positions = page.evaluate(LOCATE, list(lines))
        assert page.evaluate(LOCATE, [DOCUMENT, "[1,\n]", '{"a": 1,\n}', "[[1]"]) == [len(DOCUMENT), 4, 9, 4]
    assert len(lines) > 500
    assert {text: text.count("\n", 0, at) + 1 for text, at in zip(lines, positions, strict=True)} == lines
