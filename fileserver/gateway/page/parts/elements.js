/** Creating elements. Strings always become text, never HTML. */

/**
 * Create an element: `element("a", { href, class: "name", onclick }, "text", otherElement)`.
 * Properties with the value null or false are left out, and so are such children.
 */
export function element(tag, properties = {}, ...children) {
  const created = document.createElement(tag);
  setProperties(created, properties);
  created.append(...present(children));
  return created;
}

/** Create an SVG element. */
export function svg(tag, attributes = {}, ...children) {
  const created = document.createElementNS("http://www.w3.org/2000/svg", tag);
  setProperties(created, attributes);
  created.append(...present(children));
  return created;
}

function setProperties(target, properties) {
  for (const [name, value] of Object.entries(properties)) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) target.addEventListener(name.slice(2), value);
    else target.setAttribute(name, value === true ? "" : value);
  }
}

function present(children) {
  return children.flat(Infinity).filter((each) => each !== null && each !== undefined && each !== false);
}

/** Replace what is in an element. */
export function fill(target, ...children) {
  target.replaceChildren(...present(children));
  return target;
}

/** Set an element's text, but only if it differs: screen readers and selections notice every change. */
export function setText(target, text) {
  if (target.textContent !== text) target.textContent = text;
}
