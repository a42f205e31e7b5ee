// Shows the headline and the nodes.
// @ts-check

import { request } from './api.js';
import { areTotalsKnown, cluster, labelOf, nodes, total } from './cluster.js';
import { $, arrange, disable, fill, isDisabled, setOrHide, setText } from './dom.js';
import { counted, SHORT, some, timeSpan } from './format.js';

/** The minimum width of a node's column, in rem. */
const COLUMN_MIN = 5.25;
/**
 * Each state of a node: its tone, which selects the colour, and its tooltip.
 * @type {Record<string, [string, string]>}
 */
const STATES = {
  'serving': ['ok', 'Serves requests.'],
  'syncing': ['busy', 'Serves requests while actors are being re-replicated.'],
  'joining': ['busy', 'Is running, but is not a member of the cluster yet.'],
  'leaving': ['busy', 'Hands its actors to other nodes, then shuts down.'],
  'not ready': ['busy', 'Is a member, but fails its readiness check.'],
  'alone': ['busy', 'Has no other node to replicate to, and serves no requests.'],
  'suspended': ['lost', 'Cannot reach a majority of the nodes, and serves no requests.'],
  'refusing': [
    'lost',
    'Data may be lost. Serves no requests until an operator has followed its alarm.',
  ],
  'unreachable': ['lost', 'Is a member, but did not report its metrics in time.'],
  'missing': ['lost', 'Was lost, and has not returned. Start it, replace it, or run node forget.'],
  'stopped': ['lost', 'Was stopped, and has not returned. Start it, or run node forget.'],
  'stepped out': ['lost', 'Its disk accepts no writes. It returns once the disk works.'],
  'down': ['lost', 'Its process has ended.'],
  'gone': ['lost', 'Was a member until recently.'],
};

/** @type {(node: ShownNode) => string} */
const toneOf = (node) => STATES[node.state][0];

function headline() {
  // A node that has left for good is gone, and a lost one is missing.
  const all = [...nodes.values()].filter((node) => node.state !== 'gone');
  const others = all.filter((node) => !['serving', 'syncing'].includes(node.state));
  if (others.length === 0) {
    return all.length === 1 ? 'One node is serving.' : `All ${all.length} nodes are serving.`;
  }
  const serving = all.length - others.length;
  const sentences = [...Map.groupBy(others, (node) => node.state)].map(([state, alike]) => {
    return `${some(alike.map((node) => node.label))} ${
      alike.length === 1 ? 'is' : 'are'
    } ${state}.`;
  });
  return `${serving} of ${counted(all.length, 'node', 'nodes')} ${
    serving === 1 ? 'is' : 'are'
  } serving. ${sentences.join(' ')}`;
}

function totals() {
  if (!areTotalsKnown()) return ['The numbers of actors and replicas are unknown.'];
  const [passivated, missing] = [total('at_rest'), total('copies_missing')];
  return [
    `${counted(total('awake'), 'actor is', 'actors are')} active, with ${
      counted(total('kept'), 'replica', 'replicas')
    } on other nodes.`,
    passivated > 0 && `Passivated actors have ${counted(passivated, 'replica', 'replicas')}.`,
    missing > 0 && `${counted(missing, 'actor is', 'actors are')} under-replicated.`,
  ];
}

export function showSummary() {
  const ages = cluster.nodes.flatMap((node) => node.vitals?.restore_point_age_ms ?? []);
  const hasSeveral = cluster.nodes.some((node) => (node.vitals?.repositories?.length ?? 0) > 1);
  const place = hasSeveral ? ' in the repository that is furthest behind' : '';
  const sentences = [
    ...totals(),
    ages.length > 0 && `The last restore point is ${timeSpan(Math.min(...ages))} old${place}.`,
  ];
  setText($('#serving'), headline());
  setText($('#totals'), sentences.filter(Boolean).join(' '));
  const access = cluster.is_read_only ? ' · read-only' : '';
  setText(
    $('#source'),
    `served by ${cluster.node} · release ${cluster.release}${access}`,
  );
  document.title = `${labelOf(cluster.node)} · statekeeper`;
}

export function showNodes() {
  const rem = parseFloat(getComputedStyle(document.documentElement).fontSize);
  const width = $('#lanes').clientWidth / rem / nodes.size;
  const numberEvery = [1, 2, 5, 10, 20].find((step) => step * width > 1.25) ?? 50;
  $('#grid').classList.toggle('crowded', width < COLUMN_MIN);
  const shown = [...nodes.values()];
  arrange(
    $('#nodes'),
    [...nodes.keys()],
    '#a-node',
    (item, _, index) => showNode(item, shown[index]),
  );
  fill($('#lanes'), shown, '#a-lane', (lane, node, index) => {
    lane.dataset.tone = toneOf(node);
    setText($('span', lane), (index + 1) % numberEvery ? '' : String(index + 1));
  });
}

/** @type {(item: HTMLElement, node: ShownNode) => void} */
function showNode(item, node) {
  const { vitals } = node, button = $('button', item);
  item.dataset.tone = toneOf(node);
  item.title = node.name;
  setText($('.number', item), String(node.column + 1));
  setText($('.name', item), node.label);
  setText($('.state', item), node.state);
  $('.state', item).title = STATES[node.state][1];
  setOrHide($('.active', item), vitals ? `${SHORT.format(vitals.awake)} active` : '');
  setOrHide(
    $('.replicas', item),
    vitals ? `${SHORT.format(vitals.kept)} ${vitals.kept === 1 ? 'replica' : 'replicas'}` : '',
  );
  setOrHide($('.idle', item), vitals?.at_rest ? `${SHORT.format(vitals.at_rest)} passivated` : '');
  $('.here', item).hidden = node.name !== cluster.node;
  setOrHide(
    button,
    node.switch && !cluster.is_read_only ? { kill: 'Kill', start: 'Start' }[node.switch] : '',
  );
  button.setAttribute('aria-label', `${button.textContent} ${node.label}`);
}

/** @type {(button: HTMLElement | null) => Promise<void>} */
export async function killOrStart(button) {
  const node = nodes.get(button?.parentElement?.dataset.key ?? '');
  if (!button || !node || isDisabled(button)) return;
  disable(button, true);
  const { error } = await request(`nodes/${encodeURIComponent(node.name)}/${node.switch}`, {
    body: '',
  });
  setOrHide($('#switch-error'), error ? `Could not ${node.switch} ${node.label}: ${error}.` : '');
  disable(button, false);
}
