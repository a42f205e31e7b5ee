// Shows the page of one actor. No request waits in its mailbox. Only an exposed type shows its
// state, which is redacted, and its events.
// @ts-check

import { activity, JOB_COLUMNS, SEND_COLUMNS, showListing, unansweredInWords } from './activity.js';
import { actorPath, now, request, requestView } from './api.js';
import { cluster, isReachable } from './cluster.js';
import { $, input, setOptions, setOrHide, setText, showTable } from './dom.js';
import { counted, duration, indented, moment, size, truncated, whole } from './format.js';
import { placeInWords } from './places.js';
import { route } from './route.js';

/** How many events the page shows, and how many characters of each. */
const EVENTS_SHOWN = 10;
const EVENT_MAX = 200;
/** After this time the same version is read again, since it may not have been committed. */
const REREAD_MS = 3000;

/** @type {Column<ActorTable>[]} */
const TABLE_COLUMNS = [
  { title: 'Table', of: (table) => table.name },
  { title: 'Rows', isFigure: true, of: (table) => whole(table.rows) },
  { title: 'Size', isFigure: true, of: (table) => size(table.size_bytes) },
  { title: 'Journal', isFigure: true, of: (table) => size(table.journal_bytes) },
];

/** @type {Column<ActorTimer>[]} */
const TIMER_COLUMNS = [
  { title: 'Timer', of: (timer) => timer.name || '–' },
  { title: 'Method', of: (timer) => timer.method ?? '–' },
  {
    title: 'Period',
    isFigure: true,
    of: (timer) => timer.every_ms ? duration(1000 * timer.every_ms) : '–',
  },
  { title: 'Due', isFigure: true, of: (timer) => moment(timer.due_ms) },
];

/** @type {Column<{ event: unknown, number: number, time_ms: number }>[]} */
const EVENT_COLUMNS = [
  { title: 'Latest events', of: ({ event }) => truncated(JSON.stringify(event), EVENT_MAX) },
  { title: 'Number', isFigure: true, of: ({ number }) => String(number) },
  { title: 'Time', isFigure: true, of: ({ time_ms }) => moment(time_ms) },
];

/** The actor that the address names. Its key is empty in the other views. @type {ChosenActor} */
export let chosen = { type: '', key: '' };

/** @type {(actor: ChosenActor) => URLSearchParams} */
const queryOf = ({ type, key }) => new URLSearchParams({ type, key });

export function openActor() {
  const { parameters } = route();
  chosen = { type: parameters.get('type') ?? '', key: parameters.get('key') ?? '' };
  showActorTypes();
  if (chosen.type) input('#actor-type').value = chosen.type;
  input('#key').value = chosen.key;
  $('#details').hidden = true;
  setOrHide($('#actor-error'), '');
  clearState('');
}

export function showActorTypes() {
  const hosted = cluster.is_read_only
    ? []
    : activity?.types.items.map((type) => type.actor_type) ?? [];
  setOptions(
    '#actor-type',
    [...new Set([...cluster.types, ...hosted, chosen.type])].filter(Boolean),
  );
}

export async function pollActor() {
  if (!isReachable() || !chosen.key) return;
  const actor = chosen;
  const { text, error } = await requestView(`actor?${queryOf(actor)}`);
  if (actor !== chosen) return;
  if (error) return setOrHide($('#actor-error'), `Could not inspect the actor: ${error}.`);
  const details = /** @type {ActorDetails} */ (JSON.parse(text));
  showDetails(details);
  if (details.residency === 'absent') clearState('');
  else if (!cluster.types.includes(actor.type)) {
    clearState('This type is not exposed, so its state and events are hidden.');
  } else if (details.version !== actor.version || now() > (actor.freshUntil ?? 0)) {
    await readState(actor, details.version);
  }
}

/** @type {(details: ActorDetails) => void} */
function showDetails(details) {
  const { running, timers, jobs, sends, sends_omitted } = details;
  const since = running?.since_ms ? `since ${moment(running.since_ms)}` : 'without an await';
  const sentences = details.residency === 'absent' ? ['No node that answered has this actor.'] : [
    placeInWords(details),
    `Version ${whole(details.version)} takes ${size(details.size_bytes)}, with a state of ${
      size(details.state_bytes)
    }.`,
    `Its queue has ${counted(details.queue, 'request', 'requests')}.`,
    running && `It has been running ${running.method ?? 'a handler'} ${since}.`,
  ];
  $('#details').hidden = false;
  setOrHide($('#actor-error'), unansweredInWords(details.unanswered));
  setText($('#actor-title'), `${chosen.type} ${chosen.key}`);
  setText($('#location'), sentences.filter(Boolean).join(' '));
  showTable('#actor-tables', TABLE_COLUMNS, details.tables, '');
  showListing('#actor-timers', TIMER_COLUMNS, { items: timers }, 'No timers.');
  showListing('#actor-jobs', JOB_COLUMNS.slice(1), { items: jobs }, 'No jobs.');
  showListing(
    '#actor-sends',
    SEND_COLUMNS.slice(1),
    { items: sends, omitted: sends_omitted },
    'No waiting sends.',
  );
}

/** @type {(note: string) => void} */
function clearState(note) {
  chosen.version = undefined;
  setOrHide($('#state-note'), note);
  setOrHide($('#state'), '');
  showTable('#events', EVENT_COLUMNS, [], '');
}

/** @type {(actor: ChosenActor, version: number) => Promise<void>} */
async function readState(actor, version) {
  const [state, history] = await Promise.all([
    requestView(`state?${queryOf(actor)}`),
    request(actorPath(actor, '/history', { limit: String(EVENTS_SHOWN) }), { timeoutMs: 3000 }),
  ]);
  if (actor !== chosen) return;
  actor.freshUntil = now() + REREAD_MS;
  actor.version = version;
  setOrHide($('#state-note'), state.error ? `Could not read the state: ${state.error}.` : '');
  setOrHide($('#state'), state.error ? '' : indented(state.text));
  const events = history.error ? [] : JSON.parse(history.text, withExactNumbers).events.reverse();
  const nothing = history.error ? `Could not read the events: ${history.error}.` : 'No events.';
  showListing('#events', EVENT_COLUMNS, { items: events }, nothing);
}

/**
 * A number keeps its digits where the browser allows it, since parsing rounds beyond 2^53.
 * @type {(key: string, value: unknown, context?: { source: string }) => unknown}
 */
function withExactNumbers(_, value, context) {
  const isRounded = Number.isInteger(value) && !Number.isSafeInteger(value);
  return isRounded && context && JSON.rawJSON ? JSON.rawJSON(context.source) : value;
}
