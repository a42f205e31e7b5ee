// Shows each node's use of its limits.
// @ts-check

import { nodes } from './cluster.js';
import { $, arrange, setText } from './dom.js';
import { counted, NATURAL, SHORT, size, sum, whole } from './format.js';

/** @type {(vitals: Vitals, ...kinds: string[]) => boolean} */
const hasAlarm = (vitals, ...kinds) => vitals.alarms.some((alarm) => kinds.includes(alarm.kind));

/**
 * The speed of a node's disk, and the actors that are only there.
 * @type {(vitals: Vitals) => string}
 */
function diskRemark(
  { disk_sync_ms, disk_behind_ms, offloaded, offloaded_bytes, offloaded_damaged, loads },
) {
  const count = sum(loads.timed, Number);
  return [
    typeof disk_sync_ms === 'number' && `fsync ${whole(disk_sync_ms)} ms`,
    disk_behind_ms !== null && `${(disk_behind_ms / 1000).toFixed(1)} s behind`,
    offloaded && `${SHORT.format(offloaded)} offloaded with ${size(offloaded_bytes)}`,
    offloaded && count && `${(loads.timed_us / count / 1000).toFixed(1)} ms per load`,
    offloaded_damaged && `${SHORT.format(offloaded_damaged)} damaged`,
  ].filter(Boolean).join(' · ');
}

/**
 * The limits of a node, each with its usage. A gauge is red while the node has an alarm about it.
 * @type {(vitals: Vitals) => Gauge[]}
 */
function gaugesOf(vitals) {
  const refused = vitals.writes_refused
    ? ` · ${counted(vitals.writes_refused, 'write', 'writes')} refused`
    : '';
  return [{
    what: 'Memory',
    used: vitals.memory_used,
    max: vitals.memory_max,
    estimate: vitals.memory_after_failover,
    remark: `${size(vitals.memory_after_failover)} needed after a failover${refused}`,
    isBad: hasAlarm(vitals, 'memory_high', 'memory_full', 'no_failover_room'),
  }, {
    what: 'Actors, replicas',
    used: vitals.awake + vitals.kept + vitals.at_rest,
    max: vitals.actors_max,
    format: SHORT.format,
    remark: `${SHORT.format(vitals.busy)} recently called · ${
      SHORT.format(vitals.moves)
    } moved to other nodes`,
    isBad: hasAlarm(vitals, 'actors_near_limit'),
  }, {
    what: 'Disk',
    used: vitals.disk_bytes,
    max: vitals.disk_capacity,
    remark: diskRemark(vitals),
    isBad:
      hasAlarm(vitals, 'disk_near_limit', 'disk_full', 'disk_slow', 'disk_behind', 'loads_slow') ||
      hasAlarm(vitals, 'store_damaged') ||
      vitals.offloaded_damaged > 0,
  }, {
    what: 'Jobs',
    used: vitals.job_attempts || vitals.jobs_waiting ? vitals.jobs_running : null,
    max: vitals.jobs_max,
    format: SHORT.format,
    remark: `${SHORT.format(vitals.jobs_waiting)} waiting · oldest ${
      Math.round(vitals.jobs_oldest_ms / 1000)
    } s · highest attempt ${vitals.jobs_highest_attempt}`,
    isBad: false,
  }].flatMap(({ used, ...gauge }) => used === null ? [] : [{ used, ...gauge }]);
}

/**
 * The largest state of each type on any of these nodes. One alarm covers all types, so its
 * threshold is repeated here.
 * @type {(reporting: { label: string, vitals: Vitals }[]) => Gauge[]}
 */
function largestStates(reporting) {
  const states = reporting.flatMap(({ label, vitals }) =>
    vitals.largest_states.map(({ server_type, bytes }) => (
      {
        what: server_type,
        used: bytes,
        max: vitals.state_max,
        remark: `on ${label}`,
        isBad: bytes > .75 * vitals.state_max,
      }
    ))
  );
  const largest = new Map(
    states.sort((a, b) => a.used - b.used).map((state) => [state.what, state]),
  );
  return [...largest.values()].sort((a, b) => NATURAL.compare(a.what, b.what));
}

export function showCapacity() {
  const reporting = [...nodes.values()].flatMap(({ label, vitals }) =>
    vitals?.state_max ? [{ label, vitals }] : []
  );
  const rows = [
    ...reporting.map((node) => ({ name: node.label, gauges: gaugesOf(node.vitals) })),
    { name: 'Largest states', gauges: largestStates(reporting) },
  ].filter((row) => row.gauges.length > 0);
  $('#capacity').hidden = rows.length === 0;
  arrange($('#usages'), rows.map((row) => row.name), '#a-usage', (row, name, index) => {
    const { gauges } = rows[index];
    setText($('.name', row), name);
    arrange(
      $('.gauges', row),
      gauges.map((gauge) => gauge.what),
      '#a-gauge',
      (item, _, at) => showGauge(item, gauges[at]),
    );
  });
}

/** @type {(item: HTMLElement, gauge: Gauge) => void} */
function showGauge(item, { what, used, max, estimate = 0, format = size, remark = '', isBad }) {
  const widthOf = (/** @type {number} */ amount) =>
    `${max ? Math.min(100, 100 * amount / max) : 0}%`;
  item.classList.toggle('bad', isBad);
  setText($('.what', item), what);
  setText($('.amount', item), max ? `${format(used)} of ${format(max)}` : format(used));
  setText($('.remark', item), remark);
  $('.used', item).style.width = widthOf(used);
  $('.estimate', item).style.width = widthOf(estimate);
}
