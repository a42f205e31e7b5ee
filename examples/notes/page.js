// @ts-check
/// <reference lib="dom" />

/** @typedef {{ id: number, author: string, text: string }} Note */

/** @type {(selector: string) => HTMLElement} */
const element = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));

const input = /** @type {HTMLInputElement} */ (element("#add input"));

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
  follow(me);
};

/** @type {(me: string) => void} */
const follow = (me) => {
  const changes = new EventSource(url(me, "-/changes"));
  // A browser reconnects by itself, except after an error status.
  changes.onerror = () => {
    if (changes.readyState === EventSource.CLOSED) setTimeout(() => follow(me), 5000);
  };
  changes.addEventListener("state", ({ data }) => {
    /** @type {{ notes: Note[] }} */
    const { notes } = JSON.parse(data);
    element("ul").replaceChildren(...notes.map((note) => item(me, note)));
  });
};

const me = await (await fetch("/me")).text();
if (me) show(me);
element(me ? "main" : "#sign-in").hidden = false;

export {};
