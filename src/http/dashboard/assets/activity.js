// Shows the tables of methods, top actors, jobs and sends.
// @ts-check

import { requestView } from './api.js';
import { isReachable, labelOf } from './cluster.js';
import { $, findAll, setOrHide, showTable } from './dom.js';
import { duration, LIST, moment, size, timeSpan, whole } from './format.js';
import { actorLink, route } from './route.js';

/** The last response to `GET cluster/activity`. @type {Activity | undefined} */
export let activity;

/** @type {(stats: MethodStats) => string} */
const methodName = (stats) => `${stats.actor_type}.${stats.method}`;
/** @type {(us: number, calls: number) => string} */
const meanTime = (us, calls) => calls ? duration(us / calls) : '–';
/** @type {(stats: MethodStats) => number} */
const failedCalls = ({ recent }) => recent.failures + recent.timeouts + recent.overloads;

/** @type {(title: string, field: MethodFigure) => Column<MethodStats>} */
function failureColumn(title, field) {
  return {
    title,
    isFigure: true,
    of: (stats) => whole(stats.recent[field]),
    isBad: (stats) => stats.recent[field] > 0,
  };
}

/** @type {Column<MethodStats>[]} */
const METHOD_COLUMNS = [
  { title: 'Method', of: methodName, isBad: (stats) => failedCalls(stats) > 0 },
  { title: 'Calls', isFigure: true, of: ({ recent }) => whole(recent.calls) },
  { title: 'Refusals', isFigure: true, of: ({ recent }) => whole(recent.refusals) },
  failureColumn('Failures', 'failures'),
  failureColumn('Timeouts', 'timeouts'),
  failureColumn('Overloads', 'overloads'),
  {
    title: 'Mean in handler',
    isFigure: true,
    of: ({ recent }) => meanTime(recent.handler_us, recent.calls),
  },
  {
    title: 'Mean in mailbox',
    isFigure: true,
    of: ({ recent }) => meanTime(recent.mailbox_us, recent.calls),
  },
];

/** @type {Column<MethodStats & MethodFailure>[]} */
const ERROR_COLUMNS = [
  { title: 'Method', of: methodName },
  { title: 'Actor', of: (failure) => actorLink(failure.actor_type, failure.key) },
  { title: 'Error', of: (failure) => failure.error },
  { title: 'Time', isFigure: true, of: (failure) => moment(failure.at_ms) },
];

/** @type {Column<TopActor>[]} */
const TOP_COLUMNS = [
  { title: 'Actor', of: (actor) => actorLink(actor.actor_type, actor.key) },
  { title: 'Calls', isFigure: true, of: (actor) => whole(actor.calls) },
  { title: 'Handler time', isFigure: true, of: (actor) => duration(actor.handler_us) },
  { title: 'Queue', isFigure: true, of: (actor) => whole(actor.queue) },
  { title: 'Size', isFigure: true, of: (actor) => size(actor.size_bytes) },
  { title: 'Busiest method', of: (actor) => actor.method ?? '–' },
  { title: 'Node', of: (actor) => labelOf(actor.node) },
];

/** @type {Column<Job>[]} */
export const JOB_COLUMNS = [
  { title: 'Actor', of: (job) => actorLink(job.actor_type, job.key) },
  { title: 'Job', of: (job) => `${job.name} (${job.job_type})` },
  { title: 'Status', of: jobStatus },
  {
    title: 'Last error',
    of: (job) => job.last_error ?? '–',
    isBad: (job) => job.last_error !== null,
  },
  { title: 'Attempt', isFigure: true, of: (job) => whole(job.attempt) },
  { title: 'Age', isFigure: true, of: (job) => timeSpan(Date.now() - job.since_ms) },
];

/** @type {Column<Sends>[]} */
export const SEND_COLUMNS = [
  { title: 'Sender', of: (sends) => actorLink(sends.sender_type, sends.sender) },
  { title: 'Sends to', of: receiverLink },
  {
    title: 'Reason',
    of: (sends) => sends.reason ?? 'under way',
    isBad: (sends) => sends.reason !== null,
  },
  { title: 'Count', isFigure: true, of: (sends) => whole(sends.count) },
  { title: 'Age', isFigure: true, of: (sends) => timeSpan(Date.now() - sends.since_ms) },
];

/** @type {(job: Job) => string} */
function jobStatus({ next_attempt_ms, waits_for }) {
  if (next_attempt_ms) {
    return `retries in ${timeSpan(next_attempt_ms - Date.now())}, or with the command 'job run'`;
  }
  return waits_for ? `waits: ${waits_for}` : 'runs';
}

/** @type {(sends: Sends) => Link} */
function receiverLink({ receiver_type, receiver }) {
  return receiver_type
    ? actorLink(receiver_type, receiver)
    : { text: 'an actor of an unknown type' };
}

/**
 * Names the nodes that did not answer. Those with the same reason share a sentence.
 * @type {(unanswered: Unanswered[]) => string}
 */
export function unansweredInWords(unanswered) {
  return [...Map.groupBy(unanswered, (node) => node.reason)].map(([reason, alike]) => {
    const names = alike.map(({ node }) => labelOf(node));
    return `${LIST.format(new Set(names))} did not answer: ${reason}.`;
  }).join(' ');
}

/**
 * Shows a listing, and says what it lacks. `nothing` stands in place of an empty table.
 * @type {<T>(selector: string, columns: Column<T>[], listing: Listing<T>, nothing: string) => void}
 */
export function showListing(selector, columns, { items, omitted = 0, unanswered = [] }, nothing) {
  const remarks = [
    items.length === 0 && nothing,
    omitted > 0 && `The list omits ${whole(omitted)} more.`,
    unansweredInWords(unanswered),
  ];
  showTable(selector, columns, items, remarks.filter(Boolean).join(' '));
}

export async function pollActivity() {
  if (!isReachable()) return;
  const { text, error } = await requestView('activity');
  setOrHide(
    $('#activity-error'),
    error ? `The methods, jobs and sends are not up to date: ${error}.` : '',
  );
  if (error) return;
  activity = /** @type {Activity} */ (JSON.parse(text));
  const { methods, jobs, sends } = activity;
  methods.items.sort((a, b) =>
    failedCalls(b) - failedCalls(a) || b.recent.handler_us - a.recent.handler_us
  );
  const called = methods.items.filter((stats) => stats.recent.calls + failedCalls(stats) > 0);
  const errors = methods.items.flatMap((stats) =>
    stats.last_error ? [{ ...stats, ...stats.last_error }] : []
  );
  showListing(
    '#method-table',
    METHOD_COLUMNS,
    { ...methods, items: called },
    'No method was called.',
  );
  showListing('#error-table', ERROR_COLUMNS, { items: errors }, 'No handler has failed.');
  showListing('#job-table', JOB_COLUMNS, jobs, 'No job runs or waits.');
  showListing('#send-table', SEND_COLUMNS, sends, 'No send waits.');
}

export async function pollTop() {
  if (!isReachable() || $('#top-view').hidden) return;
  const asked = location.hash;
  const path = `top?${new URLSearchParams({ by: route().parameters.get('by') ?? 'time' })}`;
  const { text, error } = await requestView(path);
  if (asked !== location.hash) return;
  setOrHide($('#top-error'), error ? `The top actors are not up to date: ${error}.` : '');
  if (error) return;
  for (const link of findAll('#orders a')) {
    link.ariaCurrent = String(link.getAttribute('href') === `#${path}`);
  }
  showListing(
    '#top-table',
    TOP_COLUMNS,
    { ...JSON.parse(text), omitted: 0 },
    'No actor has such a load now.',
  );
}
