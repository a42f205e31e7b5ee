// Lists the problems below the headline: the alarms, and the trouble that may have no alarm.
// @ts-check

import { activity, failedCalls, jobStatus, methodName, QUEUE_LONG, receiverLink, unansweredInWords } from './activity.js';
import { actorLink } from './api.js';
import { $, fill, setLink, setText } from './dom.js';
import { counted, duration, LIST, moment, some, truncated, whole } from './format.js';
import { labelOf, nodes } from './nodes.js';

/** The list has this many problems of each kind, apart from alarms. The views have the rest. */
const ALIKE_MAX = 2;
const ERROR_CHARS_MAX = 160;
/** An actor is hot if its handlers took this much of the last minute, and its queue is long. */
const HOT_US = 1e6;
/** From this time on, it is hot without a queue. */
const SATURATED_US = 30e6;
/** A job or a send of this age is a problem, as in the command `cluster status`. */
const OLD_AFTER_MS = 30_000;

/** @type {(error: string) => string} */
const brief = error => truncated(error, ERROR_CHARS_MAX);

/** Nodes that raise the same alarm share one entry. @type {() => Problem[]} */
function alarms() {
  const raised = [...nodes.values()].flatMap(node => (node.vitals?.alarms ?? []).map(alarm => ({ ...alarm, node })));
  const keyOf = (/** @type {Alarm} */ alarm) => `${alarm.kind} ${alarm.text}`;
  return [...new Set(raised.map(keyOf))].map(key => {
    const alike = raised.filter(alarm => keyOf(alarm) === key);
    const where = some(alike.map(alarm => alarm.node.label));
    const since = moment(Math.min(...alike.map(alarm => alarm.since_ms)));
    return { kind: alike[0].kind, text: `on ${where}, since ${since}: ${alike[0].text}` };
  });
}

/** @type {(activity: Activity) => Problem[]} */
function hotActors({ top }) {
  return top.items.filter(actor => actor.handler_us >= (actor.queue >= QUEUE_LONG ? HOT_US : SATURATED_US)).map(actor => ({
    kind: 'Hot actor',
    link: actorLink(actor.actor_type, actor.key),
    text: `on ${labelOf(actor.node)} has a queue of ${whole(actor.queue)}. Its handlers took ` +
      `${duration(actor.handler_us)} in the last minute${actor.method ? `, mostly in ${actor.method}` : ''}.`,
  }));
}

/** @type {(activity: Activity) => Problem[]} */
function failingMethods({ methods }) {
  return methods.items.filter(failedCalls).map(stats => {
    const { calls, failures, timeouts, overloads } = stats.recent;
    const counts = [
      failures ? `${counted(failures, 'failure', 'failures')} in ${counted(calls, 'call', 'calls')}` : '',
      timeouts ? counted(timeouts, 'timeout', 'timeouts') : '',
      overloads ? `${counted(overloads, 'call', 'calls')} refused for overload` : '',
    ];
    const error = failures && stats.last_error ? `: ${brief(stats.last_error.error)}` : '.';
    return {
      kind: failures ? 'Failing method' : 'Delayed method',
      link: { text: methodName(stats), href: '#methods' },
      text: `had ${LIST.format(counts.filter(Boolean))} in the last minute${error}`,
    };
  });
}

/** @type {(activity: Activity) => Problem[]} */
function stuckJobs({ jobs, at_ms }) {
  return jobs.items.filter(job => job.last_error !== null || at_ms - job.since_ms >= OLD_AFTER_MS).map(job => ({
    kind: job.last_error === null ? 'Long job' : 'Failing job',
    link: actorLink(job.actor_type, job.key),
    text: `has had the job ${job.name} (${job.job_type}) since ${moment(job.since_ms)}. ` +
      `It ${brief(jobStatus(job))}.${job.last_error ? ` Last error: ${brief(job.last_error)}` : ''}`,
  }));
}

/** @type {(activity: Activity) => Problem[]} */
function stuckSends({ sends, at_ms }) {
  return sends.items.filter(waiting => waiting.reason || at_ms - waiting.since_ms >= OLD_AFTER_MS).map(waiting => ({
    kind: 'Stuck send',
    link: actorLink(waiting.sender_type, waiting.sender),
    text: `to ${receiverLink(waiting).text}, since ${moment(waiting.since_ms)}: ${brief(waiting.reason ?? 'under way')}`,
  }));
}

export function showProblems() {
  const raised = alarms();
  const groups = [hotActors, failingMethods, stuckJobs, stuckSends].map(find => activity ? find(activity) : []);
  const count = raised.length + groups.flat().length;
  const shown = [...raised, ...groups.flatMap(group => group.slice(0, ALIKE_MAX))];
  if (count > shown.length) shown.push({ kind: `${count - shown.length} more`, text: 'in the other views.' });
  // The headline names the nodes without vitals already.
  const unanswered = activity?.methods.unanswered?.filter(({ node }) => nodes.get(node)?.vitals) ?? [];
  if (unanswered.length) shown.push({ kind: 'Incomplete', text: unansweredInWords(unanswered) });
  setText($('#problem-count'), count ? `${counted(count, 'problem', 'problems')}.` : '');
  fill($('#problems'), shown, '#a-problem', (item, { kind, link = { text: '' }, text }) => {
    setText($('strong', item), kind);
    setLink($('a', item), link);
    setText($('span', item), link.text ? ` ${text}` : text);
  });
}
