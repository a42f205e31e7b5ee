// @ts-check
/// <reference lib="dom" />

// `api.js` is the output of `--print-typescript`, without its types.
import { createApi } from "./api.js";

/** @type {(selector: string) => HTMLInputElement} */
const element = (selector) => /** @type {HTMLInputElement} */ (document.querySelector(selector));

const me = await (await fetch("/me")).text();
const notebook = createApi().notebook(me);
const [input, tag] = [element("#add input"), element("#filter input")];

/** @type {(error?: { refusal?: string, message: string }) => void} */
const report = (error) => {
  element("#problem").textContent = error?.refusal?.replaceAll("_", " ") ?? error?.message ?? "";
};

let stop = () => {};

/**
 * Shows the page before an id, or else the newest, and keeps it up to date.
 * @type {(before?: number | bigint) => void}
 */
const show = (before) => {
  stop();
  stop = notebook.notes.follow({ tag: tag.value || null, before }, ({ notes, total }) => {
    element("ul").replaceChildren(...notes.map(({ id, author, text }) => {
      const [line, remove] = [document.createElement("li"), document.createElement("button")];
      remove.textContent = "Remove";
      remove.onclick = () => notebook.remove({ id }).then(() => report(), report);
      line.append(`${author}: ${text}`, remove);
      return line;
    }));
    element("#total").textContent = `${total} notes in all`;
    element("#older").onclick = () => show(notes.at(-1)?.id ?? before);
  });
};

element("#add").onsubmit = async (event) => {
  event.preventDefault();
  const added = await notebook.add.try({ text: input.value });
  if (added.ok) input.value = "";
  report(added.ok ? undefined : added.error);
};
element("#filter").onsubmit = (event) => {
  event.preventDefault();
  show();
};
element("#me").textContent = me;
element(me ? "main" : "#sign-in").hidden = false;
if (me) show();
