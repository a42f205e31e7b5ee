// Keeps the latest overview of the cluster, and the state of each node.
// @ts-check

import { now } from './api.js';
import { $ } from './dom.js';
import { NATURAL, sum } from './format.js';

/** How long a node keeps its column after the cluster has stopped listing it. */
const GONE_MS = 60_000;

/** The last response to `GET cluster`. Nothing is shown before the first. @type {Cluster} */
export let cluster;
/** The nodes by name, in the order of their columns. @type {Map<string, ShownNode>} */
export let nodes = new Map();
/** The nodes that have stopped being members, and when the dashboard noticed. @type {Loss[]} */
export let losses = [];

export const isReachable = () => Boolean(cluster && $('#error').hidden);
/** @type {(field: VitalsCount) => number} */
export const total = (field) => sum(cluster.nodes, (node) => node.vitals?.[field] ?? 0);
/** Whether the totals cover all actors. The nodes that do not serve know nothing of the others. */
export const areTotalsKnown = () =>
  cluster.nodes.some((node) => node.vitals?.is_ready) &&
  cluster.nodes.every(({ is_member, vitals }) =>
    !is_member || vitals && vitals.alarms.every((alarm) => alarm.kind !== 'possible_loss')
  );
/** @type {(name: string) => string} */
export const labelOf = (name) => nodes.get(name)?.label ?? name;

/** @type {(node: ClusterNode, states: Activity['states']) => string} */
function stateOf(node, states) {
  if (node.name === cluster.node && cluster.status !== 'serving') return cluster.status;
  if (node.switch === 'start') return 'down';
  if (node.stopped) return node.stopped;
  if (!node.is_member) return node.switch ? 'joining' : 'missing';
  if (!node.vitals) return 'unreachable';
  if (node.is_leaving) return 'leaving';
  if (node.vitals.copies_missing > 0) return 'syncing';
  if (node.vitals.is_ready) return 'serving';
  // The states are a few seconds older than the vitals.
  const told = states[node.name];
  return ['joining', 'suspended', 'refusing', 'alone'].includes(told) ? told : 'not ready';
}

/** @type {(overview: Cluster, states?: Activity['states']) => void} */
export function setCluster(overview, states = {}) {
  cluster = overview;
  /** @type {Map<string, Omit<ShownNode, 'column' | 'label'>>} */
  const named = new Map(
    cluster.nodes.map((node) => {
      return [node.name, { ...node, state: stateOf(node, states), seenAt: now() }];
    }),
  );
  for (const { name, is_member, seenAt } of nodes.values()) {
    if (is_member && !named.get(name)?.is_member) {
      losses = [...losses.slice(-50), { name, at: seenAt, noticedAt: now() }];
    }
    if (!named.has(name) && now() - seenAt < GONE_MS) {
      named.set(name, { name, state: 'gone', seenAt });
    }
  }
  const sorted = [...named.values()].sort((a, b) => NATURAL.compare(a.name, b.name));
  const names = sorted.map((node) => node.name);
  const shorts = names.map((name) => name.split('@')[0]);
  const labels = new Set(shorts).size === names.length ? shorts : names;
  nodes = new Map(
    names.map((name, column) => [name, { ...sorted[column], column, label: labels[column] }]),
  );
}
