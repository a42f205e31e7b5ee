// Draws the calls, their latency and the replicas of the last minute.
// @ts-check

import { now } from './api.js';
import { areTotalsKnown, cluster, losses, total } from './cluster.js';
import { $, arrange, setText } from './dom.js';
import { duration, SHORT, sum, whole } from './format.js';

const CHART_MS = 60_000;
/** The smoothing window: each point aggregates the calls of this period. */
const SMOOTH_MS = 2000;
/** The lines have a gap where the dashboard got no response for this long. */
const GAP_MS = 4000;
/** @type {Record<string, { format: (value: number) => string, first: Line, second: Line }>} */
const CHARTS = {
  'Calls': {
    format: SHORT.format,
    first: { field: 'rate', words: (rate) => `${whole(rate)}/s` },
    second: { field: 'failures', words: (rate) => `${SHORT.format(rate)}/s failed` },
  },
  'Latency': {
    format: duration,
    first: { field: 'mean', words: (us) => `mean ${duration(us)}` },
    second: {
      field: 'tail',
      words: (us) => `p99 ${us > lastBound() ? '> ' : '≤ '}${duration(Math.min(us, lastBound()))}`,
    },
  },
  'Replicas': {
    format: SHORT.format,
    first: { field: 'kept', words: (count) => `${whole(count)} held` },
    second: { field: 'missing', words: (count) => `${whole(count)} missing` },
  },
};

/** The points of the charts, the oldest first. @type {Sample[]} */
let samples = [];
/** When the previous overview arrived. */
let sampledAt = 0;

const lastBound = () => Math.max(...cluster.timed_bounds_us);

/**
 * Returns the counter increments of each node and type since the response `before`. A node that has
 * restarted counts from zero.
 * @type {(before: Cluster) => Increment[]}
 */
function countedSince(before) {
  return cluster.nodes.flatMap((node) => {
    const earlier = before.nodes.find((it) => it.name === node.name)?.vitals;
    if (!earlier || !node.vitals) return [];
    return node.vitals.calls.map((counts) => {
      const old = earlier.calls.find((it) =>
        it.server_type === counts.server_type && it.calls <= counts.calls
      );
      /** @type {(numberOf: (counts: CallCounts) => number) => number} */
      const more = (numberOf) => Math.max(0, numberOf(counts) - (old ? numberOf(old) : 0));
      const timed = counts.timed.map((_, bucket) => more((it) => it.timed[bucket]));
      return {
        calls: more((it) => it.calls),
        failed: more((it) => it.not_done + it.unknown),
        timedUs: more((it) => it.timed_us),
        timed,
      };
    });
  });
}

/**
 * Returns the mean latency, and the bucket bound of the 99th percentile. The unbounded bucket
 * counts as twice the last bound.
 * @type {(counts: Increment[]) => { mean?: number, tail?: number }}
 */
function latencyOf(counts) {
  const bounds = [...cluster.timed_bounds_us, 2 * lastBound()];
  const upTo = (/** @type {number} */ bucket) =>
    sum(counts, (it) => sum(it.timed.slice(0, bucket + 1), Number));
  const all = upTo(bounds.length);
  return all
    ? {
      mean: sum(counts, (it) => it.timedUs) / all,
      tail: bounds.find((_, bucket) => upTo(bucket) >= .99 * all),
    }
    : {};
}

/** @type {(before?: Cluster) => void} */
export function takeSample(before) {
  // Behind a load balancer, two responses may have the clocks of different nodes.
  const ms = before?.node === cluster.node ? cluster.time_ms - before.time_ms : now() - sampledAt;
  sampledAt = now();
  if (!before || ms <= 0 || ms > GAP_MS) return;
  const sample = {
    at: now(),
    ms,
    counts: countedSince(before),
    ...areTotalsKnown() ? { kept: total('kept'), missing: total('copies_missing') } : {},
  };
  samples = [...samples.filter((it) => sample.at - it.at < CHART_MS + GAP_MS), sample];
  const recent = samples.filter((it) => sample.at - it.at < SMOOTH_MS);
  const counts = recent.flatMap((it) => it.counts), seconds = sum(recent, (it) => it.ms) / 1000;
  const rates = {
    rate: sum(counts, (it) => it.calls) / seconds,
    failures: sum(counts, (it) => it.failed) / seconds,
  };
  Object.assign(sample, latencyOf(counts), rates);
}

/** Rounds up to 1, 2 or 5 times a power of ten. @type {(number: number) => number} */
function roundUp(number) {
  const power = 10 ** Math.floor(Math.log10(number));
  return ([1, 2, 5].find((step) => step * power >= number) ?? 10) * power;
}

/** @type {(at: number) => string} */
const xOf = (at) => (100 - 100 * (now() - at) / CHART_MS).toFixed(2);

/** @type {(field: SampleField, top: number) => string} */
function pathOf(field, top) {
  const points = samples.filter((sample) => field in sample);
  const penOf = (/** @type {number} */ index) =>
    index > 0 && points[index].at - points[index - 1].at < GAP_MS ? 'L' : 'M';
  return points.map((point, index) =>
    `${penOf(index)}${xOf(point.at)} ${(98 - 92 * (point[field] ?? 0) / top).toFixed(1)}`
  ).join('');
}

export function showCharts() {
  arrange($('#charts'), Object.keys(CHARTS), '#a-chart', (figure, title) => {
    const chart = CHARTS[title], last = samples.at(-1);
    const top = roundUp(
      Math.max(
        1,
        ...samples.flatMap((it) => [it[chart.first.field] ?? 0, it[chart.second.field] ?? 0]),
      ),
    );
    setText($('h2', figure), title);
    setText(
      $('.top', figure),
      samples.some((it) => it[chart.first.field]) ? chart.format(top) : '',
    );
    for (const line of /** @type {const} */ (['first', 'second'])) {
      const { field, words } = chart[line];
      const value = last?.[field], label = $(`span.${line}`, figure);
      const unknown = last && field === 'missing' ? 'unknown' : '';
      setText(label, value === undefined ? unknown : words(value));
      label.classList.toggle('zero', value === 0);
      $(`path.${line}`, figure).setAttribute('d', pathOf(field, top));
    }
    $('.losses', figure).setAttribute(
      'd',
      losses.map((loss) => `M${xOf(loss.noticedAt)} 0V100`).join(''),
    );
  });
}
