// Shows the cluster as a grid: a column for each node, and a row for each actor. A row has a marker
// for each node that holds the actor's state: filled for the owner, hollow for a keeper, and dotted
// if the actor is passivated.
// @ts-check

import { now, request } from './api.js';
import { cluster, isReachable, labelOf, nodes, total } from './cluster.js';
import { DEMO_KEYS, DEMO_TYPE } from './demo.js';
import {
  $,
  arrange,
  cloneOf,
  disable,
  findAll,
  input,
  setOptions,
  setOrHide,
  setText,
} from './dom.js';
import { LIST, whole } from './format.js';
import { actorLink } from './route.js';

const PAGE_KEYS = 20;
/**
 * A listing makes all nodes scan all their keys. So the dashboard refreshes it automatically only
 * while they hold at most this many actors and replicas.
 */
const RELIST_RECORDS_MAX = 5000;
const RELIST_MS = 3000;
const REDUCED_MOTION = matchMedia('(prefers-reduced-motion: reduce)');
const GROW = { duration: 900, easing: 'ease-in-out' };
/** How long the marker of a dropped replica takes to fade out. */
const DROP_MS = 4000;

/**
 * The requested page of keys. `trail` has the last key of each page before it.
 * @type {KeyListing}
 */
export let listing;
/**
 * The last known location of each shown key; null if there is no such actor.
 * @type {Map<string, Place | null>}
 */
let places = new Map();

const typePath = () => encodeURIComponent(listing.type);
/** @type {(name: string) => number} */
const centreOf = (name) => 100 * ((nodes.get(name)?.column ?? 0) + .5) / nodes.size;

export function showTypes() {
  if (setOptions('#type', cluster.types) || !listing) selectType();
}

export function selectType() {
  places = new Map();
  turnTo(input('#prefix').value, []);
  listing.keys = [];
}

/** @type {(prefix: string, trail: string[]) => void} */
export function turnTo(prefix, trail) {
  listing = {
    type: input('#type').value,
    keys: listing?.keys,
    prefix,
    trail,
    next: null,
    askedAt: null,
    failedIn: null,
  };
}

function isListDue() {
  if (listing.askedAt === null) return true;
  if (now() - listing.askedAt < RELIST_MS) return false;
  const hasNewChance = listing.failedIn !== null && listing.failedIn !== cluster.epoch;
  return hasNewChance || total('awake') + total('kept') + total('at_rest') <= RELIST_RECORDS_MAX;
}

/** @type {(wanted: KeyListing) => Promise<void>} */
async function list(wanted) {
  const query = new URLSearchParams({
    [/^sha256:[0-9a-f]{10}$/.test(wanted.prefix) ? 'hash' : 'prefix']: wanted.prefix,
    after: wanted.trail.at(-1) ?? '',
    limit: String(PAGE_KEYS),
  });
  const { text, error } = await request(`servers/${typePath()}?${query}`);
  const { keys, next } = error ? wanted : JSON.parse(text);
  Object.assign(wanted, {
    keys,
    next,
    error,
    askedAt: now(),
    failedIn: error ? cluster.epoch : null,
  });
}

/**
 * The demo players come first on the first page, since the listing of a large cluster would not
 * reach them.
 */
function shownKeys() {
  const leads = input('#load').checked && listing.type === DEMO_TYPE && !listing.prefix &&
    listing.trail.length === 0;
  return [...new Set([...(leads ? DEMO_KEYS : []), ...listing.keys])];
}

export async function pollPlaces() {
  if (!isReachable() || $('#overview-view').hidden) return;
  if (!listing.type) return setOrHide($('#empty'), 'This node exposes no actor type over HTTP.');
  const wanted = listing;
  if (isListDue()) await list(wanted);
  const keys = shownKeys();
  const { text = '[]', error } = keys.length
    ? await request(`places/${typePath()}`, { body: JSON.stringify(keys) })
    : {};
  if (wanted !== listing) return;
  if (!error) {
    places = new Map(
      /** @type {Place[]} */ (JSON.parse(text)).map((place, index) => [keys[index], place]),
    );
  }
  const listError = wanted.error &&
    `Could not list the actors: ${wanted.error}. Press Search to retry.`;
  $('#actors').classList.toggle('stale', Boolean(error));
  setOrHide(
    $('#list-error'),
    error ? `The owners and keepers shown are out of date: ${error}.` : listError ?? '',
  );
  showActors();
  showPages();
}

function showPages() {
  const { prefix, trail, next, error } = listing;
  const nothing = prefix
    ? 'No key has this prefix.'
    : 'There are no actors of this type yet. An actor is created by its first call.';
  setOrHide($('#empty'), shownKeys().length || error ? '' : nothing);
  $('#pages').hidden = trail.length === 0 && next === null;
  setText($('#page'), `page ${trail.length + 1}`);
  disable($('#previous'), trail.length === 0);
  disable($('#next'), next === null);
}

/** @type {(place?: Place | null) => string} */
export function placeInWords(place) {
  if (!place) return place === null ? 'This actor does not exist yet. A write creates it.' : '';
  const replicas = place.keepers.length
    ? `replicated on ${LIST.format(place.keepers.map(labelOf))}`
    : 'with no replica';
  return `${place.owner ? `Active on ${labelOf(place.owner)}` : 'Passivated'}, ${replicas}.`;
}

function showActors() {
  arrange($('#actors'), shownKeys(), '#an-actor', (row, key) => {
    const place = places.get(key), note = $('.note', row);
    const version = !place ? '' : place.owner ? `v${whole(place.version)}` : 'passivated';
    row.classList.toggle(
      'changing',
      Boolean(place?.owner && note.textContent) && note.textContent !== version,
    );
    row.title = `${key}\n${placeInWords(place)}`;
    row.setAttribute('href', actorLink(listing.type, key).href ?? '#');
    setText($('bdi', row), key);
    setText($('.place', row), placeInWords(place));
    setText(note, version);
    note.title = place?.owner
      ? `State version ${whole(place.version)}. It grows with each write.`
      : '';
    showMarkers($('.track', row), rolesOf(place));
  });
}

/**
 * Returns the role of each node that holds the actor's state and has a column.
 * @type {(place?: Place | null) => Map<string, string>}
 */
function rolesOf(place) {
  const roles = new Map(
    place?.keepers.map((name) => [name, place.owner ? 'keeper' : 'passivated']),
  );
  if (place?.owner) roles.set(place.owner, 'owner');
  return new Map([...roles].filter(([name]) => nodes.has(name)));
}

/**
 * A marker stays on its node and changes its role there. A new one slides out of a surviving one,
 * to show the re-replication.
 * @type {(track: HTMLElement, roles: Map<string, string>) => void}
 */
function showMarkers(track, roles) {
  const markers = new Map(
    findAll('.marker:not(.dropped)', track).map((marker) => [marker.dataset.node ?? '', marker]),
  );
  const source = [...roles.keys()].findLast((name) => markers.has(name));
  for (const [name, marker] of markers) if (!roles.has(name)) drop(marker);
  for (const [name, role] of roles) {
    const marker = markers.get(name) ?? track.appendChild(cloneOf('#a-marker'));
    marker.dataset.node = name;
    marker.className = `marker ${role}`;
    marker.style.left = `${centreOf(name)}%`;
    const slides = source && !markers.has(name) && !REDUCED_MOTION.matches;
    if (slides) marker.animate({ left: [`${centreOf(source)}%`, marker.style.left] }, GROW);
  }
  const centres = [...roles.keys()].map(centreOf), connector = $('.connector', track);
  connector.hidden = centres.length === 0;
  Object.assign(connector.style, {
    left: `${Math.min(100, ...centres)}%`,
    right: `${100 - Math.max(0, ...centres)}%`,
  });
}

/** @type {(marker: HTMLElement) => void} */
function drop(marker) {
  marker.className = 'marker dropped';
  setTimeout(() => marker.remove(), DROP_MS);
}
