// Keeps the latest overview of the cluster, and shows the headline and the nodes.
// @ts-check

import { now, request } from './api.js';
import { $, arrange, disable, fill, isDisabled, setOrHide, setText } from './dom.js';
import { counted, NATURAL, SHORT, some, sum } from './format.js';

/** How long a node keeps its column after the cluster has stopped listing it. */
const GONE_MS = 60_000;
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
  'refusing': ['lost', 'Data may be lost. Serves no requests until the lost nodes return or an operator runs accept_loss.'],
  'unreachable': ['lost', 'Is a member, but did not report its metrics in time.'],
  'missing': ['lost', 'Was lost, and has not returned. Start it, replace it, or run node forget.'],
  'down': ['lost', 'Its process has ended.'],
  'gone': ['lost', 'Was a member until recently.'],
};

/** The last response to `GET cluster`. Nothing is shown before the first. @type {Cluster} */
export let cluster;
/** The nodes by name, in the order of their columns. @type {Map<string, ShownNode>} */
export let nodes = new Map();
/** The nodes that have stopped being members, and when the dashboard noticed. @type {Loss[]} */
export let losses = [];

export const isReachable = () => Boolean(cluster && $('#error').hidden);
/** @type {(field: VitalsCount) => number} */
export const total = field => sum(cluster.nodes, node => node.vitals?.[field] ?? 0);
/** @type {(name: string) => string} */
export const labelOf = name => nodes.get(name)?.label ?? name;
/** @type {(node: ShownNode) => string} */
const toneOf = node => STATES[node.state][0];

/** @type {(node: ClusterNode) => string} */
function stateOf(node) {
  if (node.name === cluster.node && cluster.status !== 'serving') return cluster.status;
  if (node.switch === 'start') return 'down';
  if (!node.is_member) return node.switch ? 'joining' : 'missing';
  if (!node.vitals) return 'unreachable';
  if (node.is_leaving) return 'leaving';
  if (node.vitals.copies_missing > 0) return 'syncing';
  return node.vitals.is_ready ? 'serving' : 'not ready';
}

/** @type {(overview: Cluster) => void} */
export function takeCluster(overview) {
  cluster = overview;
  /** @type {Map<string, Omit<ShownNode, 'column' | 'label'>>} */
  const named = new Map(cluster.nodes.map(node => [node.name, { ...node, state: stateOf(node), seenAt: now() }]));
  for (const { name, is_member, seenAt } of nodes.values()) {
    if (is_member && !named.get(name)?.is_member) losses = [...losses.slice(-50), { name, at: seenAt, noticedAt: now() }];
    if (!named.has(name) && now() - seenAt < GONE_MS) named.set(name, { name, state: 'gone', seenAt });
  }
  const sorted = [...named.values()].sort((a, b) => NATURAL.compare(a.name, b.name));
  const names = sorted.map(node => node.name);
  const shorts = names.map(name => name.split('@')[0]);
  const labels = new Set(shorts).size === names.length ? shorts : names;
  nodes = new Map(names.map((name, column) => [name, { ...sorted[column], column, label: labels[column] }]));
}

function headline() {
  // A node that has left on purpose is gone, and a lost one is missing.
  const all = [...nodes.values()].filter(node => node.state !== 'gone');
  const others = all.filter(node => !['serving', 'syncing'].includes(node.state));
  if (others.length === 0) return all.length === 1 ? 'One node is serving.' : `All ${all.length} nodes are serving.`;
  const serving = all.length - others.length;
  const sentences = [...new Set(others.map(node => node.state))].map(state => {
    const alike = others.filter(node => node.state === state).map(node => node.label);
    return `${some(alike)} ${alike.length === 1 ? 'is' : 'are'} ${state}.`;
  });
  return `${serving} of ${counted(all.length, 'node', 'nodes')} ${serving === 1 ? 'is' : 'are'} serving. ${sentences.join(' ')}`;
}

export function showSummary() {
  const [passivated, missing] = [total('at_rest'), total('copies_missing')];
  const sentences = [
    `${counted(total('awake'), 'actor is', 'actors are')} active, with ${counted(total('kept'), 'replica', 'replicas')} on other nodes.`,
    passivated > 0 && `Passivated actors have ${counted(passivated, 'replica', 'replicas')}.`,
    missing > 0 && `${counted(missing, 'actor is', 'actors are')} under-replicated.`,
  ];
  setText($('#serving'), headline());
  setText($('#totals'), sentences.filter(Boolean).join(' '));
  const access = cluster.is_read_only ? ' · read-only' : '';
  setText($('#source'), `served by ${cluster.node} · membership epoch ${cluster.epoch} · release ${cluster.release}${access}`);
  document.title = `${labelOf(cluster.node)} · statekeeper`;
}

export function showNodes() {
  const rem = parseFloat(getComputedStyle(document.documentElement).fontSize);
  const width = $('#lanes').clientWidth / rem / nodes.size;
  const numberEvery = [1, 2, 5, 10, 20].find(step => step * width > 1.25) ?? 50;
  $('#grid').classList.toggle('crowded', width < COLUMN_MIN);
  const shown = [...nodes.values()];
  arrange($('#nodes'), [...nodes.keys()], '#a-node', (item, _, index) => showNode(item, shown[index]));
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
  setOrHide($('.replicas', item), vitals ? `${SHORT.format(vitals.kept)} ${vitals.kept === 1 ? 'replica' : 'replicas'}` : '');
  setOrHide($('.idle', item), vitals?.at_rest ? `${SHORT.format(vitals.at_rest)} passivated` : '');
  $('.here', item).hidden = node.name !== cluster.node;
  setOrHide(button, node.switch && !cluster.is_read_only ? { kill: 'Kill', start: 'Start' }[node.switch] : '');
  button.setAttribute('aria-label', `${button.textContent} ${node.label}`);
}

/** @type {(button: HTMLElement | null) => Promise<void>} */
export async function killOrStart(button) {
  const node = nodes.get(button?.parentElement?.dataset.key ?? '');
  if (!button || !node || isDisabled(button)) return;
  disable(button, true);
  const { problem } = await request(`nodes/${encodeURIComponent(node.name)}/${node.switch}`, { body: '' });
  setOrHide($('#switch-error'), problem ? `Could not ${node.switch} ${node.label}: ${problem}.` : '');
  disable(button, false);
}
