// Lists the problems below the headline: the alarms, and those that the node has diagnosed.
// @ts-check

import { activity, unansweredInWords } from './activity.js';
import { nodes } from './cluster.js';
import { $, fill, setLink, setText } from './dom.js';
import { counted, moment, some } from './format.js';
import { actorLink } from './route.js';

/** Nodes that raise the same alarm share one entry. @type {() => Problem[]} */
function alarms() {
  const raised = [...nodes.values()].flatMap((node) =>
    (node.vitals?.alarms ?? []).map((alarm) => ({ ...alarm, node }))
  );
  return [...Map.groupBy(raised, (alarm) => `${alarm.kind} ${alarm.text}`).values()].map(
    (alike) => {
      const where = some(alike.map((alarm) => alarm.node.label));
      const since = moment(Math.min(...alike.map((alarm) => alarm.since_ms)));
      return { kind: alike[0].kind, text: `on ${where}, since ${since}: ${alike[0].text}` };
    },
  );
}

/** @type {(found: ClusterProblem) => Problem} */
function entryOf({ kind, actor_type, key, method, text }) {
  const link = key === null
    ? { text: `${actor_type}.${method}`, href: '#methods' }
    : actorLink(actor_type, key);
  // The link takes the place of the command that the text advises.
  const facts = text.replace(/; see '[a-z ]+'$/, '');
  return { kind: kind[0].toUpperCase() + kind.slice(1).replace('_', ' '), link, text: facts };
}

export function showProblems() {
  const shown = [...alarms(), ...activity?.problems.map(entryOf) ?? []];
  shown.push(...activity?.notices.map(entryOf) ?? []);
  // The headline names the nodes without vitals already.
  const unanswered = activity?.methods.unanswered?.filter(({ node }) => nodes.get(node)?.vitals) ??
    [];
  if (unanswered.length) shown.push({ kind: 'Incomplete', text: unansweredInWords(unanswered) });
  const notices = activity?.notices.length;
  const count = activity?.problem_count ?? 0;
  const counts = count ? [counted(count, 'problem', 'problems')] : [];
  if (!activity || !$('#activity-error').hidden) counts[0] = 'The number of problems is unknown';
  if (notices) counts.push(counted(notices, 'notice', 'notices'));
  setText($('#problem-count'), counts.length ? `${counts.join(', ')}.` : '');
  $('#problem-count').classList.toggle('bad', count > 0);
  fill($('#problems'), shown, '#a-problem', (item, { kind, link = { text: '' }, text }) => {
    setText($('strong', item), kind);
    setLink($('a', item), link);
    setText($('span', item), link.text ? `: ${text}` : text);
  });
}
