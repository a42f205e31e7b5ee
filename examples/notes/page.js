// @ts-check
/// <reference lib="dom" />

/** @typedef {{ id: number, author: string, text: string }} Note */

/** @type {(selector: string) => HTMLElement} */
const element = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));

const input = /** @type {HTMLInputElement} */ (element("#add input"));
const tag = /** @type {HTMLInputElement} */ (element("#filter input"));

/** @type {EventSource | undefined} The live view of the page that is shown. */
let view;

/**
 * The URL of a notebook's route. Users choose the keys, so the key is in the query.
 * @type {(owner: string, route: string) => string}
 */
const url = (owner, route) => `/actors/notebook/-/${route}?key=${encodeURIComponent(owner)}`;

/**
 * Calls a method, and shows why it has failed. Returns whether it has succeeded.
 * @type {(owner: string, method: string, args: object) => Promise<boolean>}
 */
const call = async (owner, method, args) => {
  const response = await fetch(url(owner, method), {
    method: "POST",
    headers: { "Content-Type": "application/json", "Idempotency-Key": crypto.randomUUID() },
    body: JSON.stringify(args),
  });
  /** @type {{ refusal?: string, detail?: string }} */
  const problem = response.ok ? {} : await response.json();
  element("#problem").textContent = problem.refusal?.replaceAll("_", " ") ?? problem.detail ?? "";
  return response.ok;
};

/** @type {(owner: string, note: Note) => HTMLElement} */
const item = (owner, { id, author, text }) => {
  const [line, remove] = [document.createElement("li"), document.createElement("button")];
  remove.textContent = "Remove";
  remove.onclick = () => call(owner, "remove", { id });
  line.append(`${author}: ${text}`, remove);
  return line;
};

/** @type {(me: string) => void} */
const show = (me) => {
  element("#me").textContent = me;
  element("#add").onsubmit = async (event) => {
    event.preventDefault();
    if (await call(me, "add", { text: input.value })) input.value = "";
  };
  element("#filter").onsubmit = (event) => {
    event.preventDefault();
    follow(me, "");
  };
  follow(me, "");
};

/**
 * Shows the page before an id, or with "" the newest, and keeps it up to date.
 * @type {(me: string, before: string) => void}
 */
const follow = (me, before) => {
  const given = Object.entries({ tag: tag.value, before }).filter(([, value]) => value);
  const replies = new EventSource([url(me, "notes"), new URLSearchParams(given)].join("&"));
  view?.close();
  view = replies;
  // A browser reconnects by itself, except after an error status.
  replies.onerror = () => {
    if (replies.readyState !== EventSource.CLOSED) return;
    setTimeout(() => view === replies && follow(me, before), 5000);
  };
  replies.addEventListener("reply", ({ data }) => {
    /** @type {{ notes: Note[], total: number }} */
    const { notes, total } = JSON.parse(data);
    element("ul").replaceChildren(...notes.map((note) => item(me, note)));
    element("#total").textContent = `${total} notes in all`;
    element("#older").onclick = () => follow(me, String(notes.at(-1)?.id ?? before));
  });
};

const me = await (await fetch("/me")).text();
if (me) show(me);
element(me ? "main" : "#sign-in").hidden = false;

export {};
