/** Takes what a user has loaded out of the document, so that nobody can see, hear or inspect it. */

/** Remove the view, the uploads and the dialogs. Return a function that brings them back. */
export function conceal() {
  const focused = document.activeElement;
  const scrolled = [...document.querySelectorAll("#view *")].filter((each) => each.scrollTop > 0);
  const positions = scrolled.map((each) => [each, each.scrollTop]);
  const dialogs = [...document.querySelectorAll("dialog[open]:not(#sign-in)")];
  const parts = [...document.querySelectorAll("#view > *, #uploads"), ...dialogs];
  const placeholders = parts.map((part) => [part, new Comment()]);
  for (const dialog of dialogs) dialog.removeAttribute("open"); // Unlike `close`, this doesn't answer its question.
  for (const [part, placeholder] of placeholders) part.replaceWith(placeholder);
  return () => {
    for (const [part, placeholder] of placeholders) placeholder.replaceWith(part);
    for (const [each, top] of positions) each.scrollTop = top;
    for (const dialog of dialogs) dialog.showModal();
    focused.focus();
  };
}
