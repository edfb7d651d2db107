/** A text field with line numbers. Lines don't wrap, so the scroll position alone determines the visible numbers. */

import { element, setText } from "../parts/elements.js";
import { followPosition } from "./diff.js";
import { indentOf, indented, unindented } from "./indentation.js";

/** Chromium's `execCommand` inserts line by line, in quadratic time. Thousands of lines would freeze the page. */
const UNDOABLE_LINES_MAX = 300;

/** Return the number of the line that contains a position, counting from 1. */
export function lineAt(text, position) {
  let line = 1;
  for (let at = text.indexOf("\n"); at >= 0 && at < position; at = text.indexOf("\n", at + 1)) line += 1;
  return line;
}

function lineStart(text, position) {
  return text.slice(0, position).lastIndexOf("\n") + 1;
}

export class NumberedField {
  #path;
  #lines = 1;
  #numbers = element("div", {});
  #field = element("textarea", {
    "aria-label": "Text",
    spellcheck: "false",
    autocapitalize: "off",
    wrap: "off",
    oninput: () => this.#countLines(),
    onkeydown: (event) => this.#tabKey(event),
    onscroll: () => this.#showNumbers(),
  });
  element = element(
    "div",
    { class: "numbered" },
    element("div", { class: "line-numbers", "aria-hidden": "true" }, this.#numbers),
    this.#field,
  );

  constructor(path, oninput) {
    this.#path = path;
    this.#field.addEventListener("input", oninput);
    new ResizeObserver(() => this.#showNumbers()).observe(this.#field);
  }

  get value() {
    return this.#field.value;
  }

  /** Replace the text, leaving the caret and the scroll position in place. */
  set value(text) {
    const { selectionStart, selectionEnd, scrollLeft, scrollTop } = this.#field;
    this.#field.value = text;
    this.#field.setSelectionRange(selectionStart, selectionEnd);
    this.#field.scrollTo(scrollLeft, scrollTop);
    this.#countLines();
  }

  /** Replace the text by a changed one. The caret stays in its line, even if others were added or removed above it. */
  update(text) {
    const position = followPosition(this.value, text, this.position);
    this.value = text;
    this.#field.setSelectionRange(position, position);
  }

  /** The position of the caret. */
  get position() {
    return this.#field.selectionStart;
  }

  get hasSelection() {
    return this.#field.selectionStart !== this.#field.selectionEnd;
  }

  focus() {
    this.#field.focus({ preventScroll: true });
  }

  /** Move the caret, and scroll it into the upper part of the field. */
  jumpTo(position) {
    this.#field.setSelectionRange(position, position);
    this.focus();
    const top = (lineAt(this.value, position) - 1) * this.#lineHeight;
    const left = this.#widthOf(this.value.slice(lineStart(this.value, position), position));
    const { clientWidth, clientHeight } = this.#field;
    this.#field.scrollTo(left - (2 * clientWidth) / 3, top - clientHeight / 3);
  }

  /** Estimate the width of a part of a line in pixels. */
  #widthOf(text) {
    const { fontSize, fontFamily, tabSize } = getComputedStyle(this.#field);
    const context = element("canvas").getContext("2d");
    context.font = `${fontSize} ${fontFamily}`;
    return context.measureText(text.replaceAll("\t", " ".repeat(Number(tabSize)))).width;
  }

  /** Indent with Tab, and unindent with Shift+Tab. With nothing to unindent, Shift+Tab moves the focus as usual. */
  #tabKey(event) {
    if (event.key !== "Tab" || event.ctrlKey || event.metaKey || event.altKey || event.isComposing) return;
    const { value, selectionStart, selectionEnd } = this.#field;
    const indent = indentOf(this.#path, value);
    const hasSeveralLines = value.slice(selectionStart, selectionEnd).includes("\n");
    if (!event.shiftKey && !hasSeveralLines) {
      event.preventDefault();
      this.#replace(selectionStart, selectionEnd, indent);
      return;
    }
    const { start, end } = this.#selectedLines();
    const lines = value.slice(start, end);
    const shifted = event.shiftKey ? unindented(lines, indent) : indented(lines, indent);
    if (event.shiftKey && shifted === lines) return;
    event.preventDefault();
    this.#replace(start, end, shifted);
    if (hasSeveralLines) {
      this.#field.setSelectionRange(start, start + shifted.length);
    } else {
      const caret = Math.max(start, selectionEnd + shifted.length - lines.length);
      this.#field.setSelectionRange(caret, caret);
    }
  }

  /** Return the range of the lines that the selection touches, without the last line ending. */
  #selectedLines() {
    const { value, selectionStart, selectionEnd } = this.#field;
    const lastSelected = Math.max(selectionStart, selectionEnd - 1);
    const lineEnding = value.indexOf("\n", lastSelected);
    return { start: lineStart(value, selectionStart), end: lineEnding < 0 ? value.length : lineEnding };
  }

  /** Replace a range as if the user had typed. Only `execCommand` preserves the browser's undo history. */
  #replace(start, end, text) {
    this.#field.setSelectionRange(start, end);
    if (lineAt(text, Infinity) <= UNDOABLE_LINES_MAX) {
      document.execCommand("insertText", false, text);
    } else {
      this.#field.setRangeText(text);
      this.#field.dispatchEvent(new Event("input"));
    }
  }

  get #lineHeight() {
    return parseFloat(getComputedStyle(this.#field).lineHeight);
  }

  #countLines() {
    this.#lines = lineAt(this.value, Infinity);
    this.#numbers.style.width = `${Math.max(2, String(this.#lines).length)}ch`;
    this.#showNumbers();
  }

  #showNumbers() {
    if (!this.#field.isConnected) return;
    const { scrollTop, clientHeight } = this.#field;
    const height = this.#lineHeight;
    const skipped = Math.max(0, Math.floor(scrollTop / height) - 1);
    const last = Math.min(this.#lines, Math.ceil((scrollTop + clientHeight) / height));
    const numbers = Array.from({ length: last - skipped }, (_, at) => skipped + at + 1);
    setText(this.#numbers, numbers.join("\n"));
    this.#numbers.style.transform = `translateY(${skipped * height - scrollTop}px)`;
  }
}
