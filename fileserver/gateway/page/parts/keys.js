/** Recognizes shortcuts with any keyboard layout. */

const NON_LATIN = /^[^\p{ASCII}\p{Script=Latin}]$/u;

/** Return the name of a pressed key in lower case. In a layout such as Russian, a letter counts as the US one there. */
export function keyName({ key, code }) {
  const letter = /^Key([A-Z])$/.exec(code)?.[1];
  if (letter !== undefined && NON_LATIN.test(key)) return letter.toLowerCase();
  return key.toLowerCase();
}
