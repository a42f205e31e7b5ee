// The form that calls an actor, and the same call as a curl command.
// @ts-check

import { activity } from './activity.js';
import { chosen } from './actor.js';
import { actorPath, BASE, now, request } from './api.js';
import { cluster } from './cluster.js';
import { $, disable, input, isDisabled, setOptions, setText } from './dom.js';
import { duration, indented } from './format.js';

/** @type {(text: string) => string} */
const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;

function publicMethods() {
  const types = activity?.types.items.filter((type) => type.actor_type === chosen.type) ?? [];
  return types.flatMap((type) => type.methods).filter((method) => method.is_public !== false);
}

export function openCall() {
  setText($('#call-title'), `Call ${chosen.type} ${chosen.key}`);
  setText($('#reply'), '');
  input('#body').value = '';
  input('#method').value = '';
  showCall();
  showCurl();
}

export function showCall() {
  $('#call').hidden = !chosen.key || !cluster.callable_types.includes(chosen.type);
  setOptions('#method', ['', ...new Set(publicMethods().map(({ method }) => method))]);
}

export function selectMethod() {
  const selected = publicMethods().find(({ method }) => method === input('#method').value);
  if (selected) input('#body').value = selected.example;
  showCurl();
}

export function showCurl() {
  const lines = [
    `curl ${quoted(BASE + actorPath(chosen))}`,
    '-H "Authorization: Bearer $TOKEN"',
    "-H 'Content-Type: application/json'",
    `--data-raw ${quoted(input('#body').value)}`,
  ];
  setText($('#curl'), lines.join(' \\\n  '));
  setText($('#copy'), 'Copy as curl');
}

/**
 * A page without TLS has no clipboard access, unless it is on localhost. The user can then copy the
 * selection with one keystroke.
 */
export async function copyCurl() {
  getSelection()?.selectAllChildren($('#curl'));
  const isCopied = await navigator.clipboard?.writeText($('#curl').textContent).then(
    () => true,
    () => false,
  );
  setText($('#copy'), isCopied ? 'Copied' : 'Selected: copy it now');
}

export async function send() {
  if (isDisabled($('#send'))) return;
  const { key } = chosen;
  const begun = now();
  disable($('#send'), true);
  const { status, text, error } = await request(actorPath(chosen), { body: input('#body').value });
  disable($('#send'), false);
  const latency = duration(1000 * (now() - begun));
  const head = status
    ? `HTTP ${status} from ${key} in ${latency}`
    : `Outcome unknown. The call to ${key} may have been executed:`;
  $('#reply').classList.toggle('bad', Boolean(error));
  setText($('#reply'), `${head}\n${error ?? indented(text)}`);
}
