// Connects the events and the polls to the views.
// @ts-check

import { activity, pollActivity, pollTop } from './activity.js';
import { openActor, pollActor, showActorTypes } from './actor.js';
import { keepToken, POLL_MS, repeat, request } from './api.js';
import { copyCurl, openCall, selectMethod, send, showCall, showCurl } from './call.js';
import { showCapacity } from './capacity.js';
import { showCharts, takeSample } from './charts.js';
import { cluster, setCluster } from './cluster.js';
import { CLIENTS, showLoadReport, startClient, toggleLoad } from './demo.js';
import { $, findAll, input, setOrHide, setText } from './dom.js';
import { killOrStart, showNodes, showSummary } from './nodes.js';
import { listing, pollPlaces, selectType, showTypes, turnTo } from './places.js';
import { showProblems } from './problems.js';
import { actorLink, route } from './route.js';

async function pollCluster() {
  const { status, text, error } = await request('cluster', { timeoutMs: 3000 });
  setOrHide($('#error'), error ? errorOf(status, error) : '');
  $('#login').hidden = status !== 401;
  document.body.classList.toggle('stale', Boolean(error));
  if (error) return setText($('#serving'), 'The state of the cluster is unknown.');
  const before = cluster;
  setCluster(JSON.parse(text), activity?.states);
  takeSample(before);
  showTypes();
  if (!before) start();
  showSummary();
  showNodes();
  showProblems();
  showCapacity();
  showCharts();
  showLoadReport();
  showActorTypes();
  showCall();
}

/** @type {(status: number, error: string) => string} */
function errorOf(status, error) {
  const node = cluster?.node ?? 'the node';
  const stale = 'The dashboard shows the last data that it received, and keeps retrying.';
  if (status === 401) {
    return `The token is missing or wrong. Enter the contents of the node's token file.`;
  }
  return status === 0
    ? `No response from ${node}. ${stale}`
    : `The request to ${node} failed: ${error}. ${stale}`;
}

function openView() {
  const view = document.getElementById(`${route().view}-view`) ? route().view : 'overview';
  for (const section of findAll('.view')) section.hidden = section.id !== `${view}-view`;
  for (const link of findAll('#views a')) {
    link.ariaCurrent = String(link.getAttribute('href') === `#${view}`);
  }
  showNodes();
  openActor();
  openCall();
}

/** Shows the dashboard, once the node has responded. */
function start() {
  $('main').hidden = false;
  openView();
  repeat(POLL_MS, pollPlaces);
  repeat(2 * POLL_MS, pollActor);
  repeat(4 * POLL_MS, pollActivity);
  repeat(4 * POLL_MS, pollTop);
  for (let client = 0; client < CLIENTS; client++) startClient(client);
}

/**
 * Registers an event handler. No form navigates away.
 * @type {(selector: string, name: string, handle: (target: HTMLElement) => void) => void}
 */
function on(selector, name, handle) {
  $(selector).addEventListener(name, (event) => {
    if (name === 'submit') event.preventDefault();
    handle(/** @type {HTMLElement} */ (event.target));
  });
}

on('#nodes', 'click', (target) => killOrStart(target.closest('button')));
on('#load', 'change', toggleLoad);
on('#type', 'change', selectType);
on('#search', 'submit', () => turnTo(input('#prefix').value, []));
on('#prefix', 'input', () => listing.prefix && !input('#prefix').value && turnTo('', []));
on(
  '#previous',
  'click',
  () => listing.trail.length && turnTo(listing.prefix, listing.trail.slice(0, -1)),
);
on(
  '#next',
  'click',
  () => listing.next && turnTo(listing.prefix, [...listing.trail, listing.next]),
);
on(
  '#lookup',
  'submit',
  () => location.hash = actorLink(input('#actor-type').value, input('#key').value).href ?? '',
);
on('#method', 'change', selectMethod);
on('#body', 'input', showCurl);
on('#call', 'submit', send);
on('#copy', 'click', copyCurl);
on('#login', 'submit', () => keepToken(input('#token').value));
addEventListener('hashchange', () => {
  keepToken(null);
  if (!cluster) return;
  openView();
  $('#views').scrollIntoView({ block: 'nearest' });
  pollActor();
  pollTop();
});

keepToken(new URLSearchParams(location.search).get('token'));
repeat(POLL_MS, pollCluster);
