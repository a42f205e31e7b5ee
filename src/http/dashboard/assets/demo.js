// Rewards the players of the demo, and reports how their calls fare when a node is lost.
// @ts-check

import { now, POLL_MS, repeat, request, sleep } from './api.js';
import { cluster, isReachable, labelOf, losses, nodes } from './cluster.js';
import { $, input, setText } from './dom.js';
import { counted, duration } from './format.js';

/** An application's own type may be called 'player', too. */
export const DEMO_TYPE = $('script').dataset.demo === 'true' ? 'player' : '';
const DEMO_CALL = '{"Reward":[1]}';
export const DEMO_KEYS = Array.from(
  { length: 12 },
  (_, index) => `demo-${String(index + 1).padStart(2, '0')}`,
);
/**
 * The limit of rewards in flight. A browser opens six connections to a host, and the polls need
 * three.
 */
export const CLIENTS = 3;
const REWARD_PAUSE_MS = 70;
/** The timeout of a reward. */
const REWARD_MAX_MS = 10_000;
/**
 * A reward is attributed to a node loss if it began at most this long after the dashboard noticed
 * that loss.
 */
const AROUND_MS = 2000;

/** When the latest rewards began and ended, and their errors. @type {Reward[]} */
let rewards = [];
/** Resolves when the demo players are on their nodes. @type {Promise<void> | null} */
let spreading = null;
/** The rewards around the latest node loss. @type {{ loss?: Loss, rewards: Set<Reward> }} */
let aroundLoss = { rewards: new Set() };

const newId = () => crypto.getRandomValues(new Uint32Array(4)).join('-');

/**
 * Retries with backoff. All attempts have the same id, so the reward is applied once.
 * @type {(key: string) => Promise<Reward>}
 */
async function reward(key) {
  const begun = now(), id = newId();
  for (;;) {
    const { status, error } = await request(`servers/${DEMO_TYPE}/${key}`, {
      body: DEMO_CALL,
      id,
      timeoutMs: REWARD_MAX_MS,
    });
    const shouldRetry = [0, 429, 502, 503, 504].includes(status) && input('#load').checked &&
      now() - begun < REWARD_MAX_MS;
    if (!shouldRetry) return { begun, ended: now(), error };
    await sleep(Math.max(REWARD_PAUSE_MS, (now() - begun) / 4));
  }
}

/**
 * The node that gets a player's first call becomes its owner. With `--cluster`, this creates a
 * share of the players on each node, so that a kill causes failovers.
 */
async function spread() {
  const all = [...nodes.values()];
  for (const [index, key] of DEMO_KEYS.entries()) {
    const node = all[index % all.length];
    if (node?.switch === 'kill') {
      await request(`nodes/${encodeURIComponent(node.name)}/players/${key}`, { body: '' });
    }
  }
}

/**
 * Starts one client loop, which rewards its share of the demo players in turn.
 * @type {(client: number) => void}
 */
export function startClient(client) {
  let turn = client;
  repeat(REWARD_PAUSE_MS, async () => {
    if (!input('#load').checked || !isReachable()) return;
    await spreading;
    const done = await reward(DEMO_KEYS[(turn += CLIENTS) % DEMO_KEYS.length]);
    rewards = [...rewards.filter((it) => now() - it.ended < REWARD_MAX_MS), done];
  });
}

export function toggleLoad() {
  rewards = [];
  aroundLoss = { rewards: new Set() };
  if (input('#load').checked) spreading = spread();
  showLoadReport();
}

/** @type {(those: Reward[]) => string} */
function rewardsInWords(those) {
  const slowest = duration(1000 * Math.round(Math.max(...those.map((it) => it.ended - it.begun))));
  const failed = those.filter((it) => it.error);
  const outcome = failed.length
    ? `${failed.length} failed: ${failed.at(-1)?.error}`
    : 'none failed';
  return `${counted(those.length, 'call', 'calls')}, the slowest took ${slowest}, ${outcome}.`;
}

export function showLoadReport() {
  $('#demo').hidden = cluster.is_read_only || !cluster.types.includes(DEMO_TYPE);
  const loss = losses.at(-1);
  if (loss !== aroundLoss.loss) aroundLoss = { loss, rewards: new Set() };
  for (const it of rewards) {
    if (loss && it.ended > loss.at - POLL_MS && it.begun < loss.noticedAt + AROUND_MS) {
      aroundLoss.rewards.add(it);
    }
  }
  const isFailing = rewards.at(-1)?.error;
  if (loss && aroundLoss.rewards.size && !isFailing) {
    setText(
      $('#load-report'),
      `Around the loss of ${labelOf(loss.name)}: ${rewardsInWords([...aroundLoss.rewards])}`,
    );
  } else {
    setText(
      $('#load-report'),
      input('#load').checked && rewards.length
        ? `Last ${REWARD_MAX_MS / 1000} s: ${rewardsInWords(rewards)}`
        : '',
    );
  }
}
