// Makes and repeats the requests to the node, and keeps the token.
// @ts-check

export const POLL_MS = 500;
export const BASE = location.origin + location.pathname.replace(/\/?$/, '/');

let token = '';

/**
 * Keeps the token in the tab's history entry, and removes it from the address. So it survives a
 * reload. Unlike with `sessionStorage`, the application's pages on this origin do not share it.
 * @type {(given: string | null) => void}
 */
export function keepToken(given) {
  // No token has a space, so that was an unescaped '+'.
  token = given?.trim().replaceAll(' ', '+') || token || history.state?.token || '';
  // Any other character would make `fetch` throw, instead of getting the status 401.
  token = token.replace(/[^!-~]/g, '?');
  history.replaceState({ token }, '', location.pathname + location.hash);
}

export const now = () => performance.now();
/** @type {(ms: number) => Promise<void>} */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * Runs `step` repeatedly, one run at a time, while the tab is visible.
 * @type {(pauseMs: number, step: () => Promise<void>) => Promise<void>}
 */
export async function repeat(pauseMs, step) {
  for (;;) {
    if (!document.hidden) await step().catch(reportError);
    await sleep(pauseMs);
  }
}

/**
 * Sends a request to the node. The result has the `text` of the response, or a readable `error`.
 * Its `status` is 0 if no response arrived.
 * @type {(path: string, options?: RequestOptions) => Promise<Reply>}
 */
export async function request(path, { body, id, timeoutMs = 30_000 } = {}) {
  const headers = {
    ...(token && { Authorization: `Bearer ${token}` }),
    ...(body && { 'Content-Type': 'application/json' }),
    ...(id && { 'Idempotency-Key': id }),
  };
  try {
    const method = body === undefined ? 'GET' : 'POST';
    const response = await fetch(BASE + path, {
      method,
      headers,
      body,
      signal: AbortSignal.timeout(timeoutMs),
    });
    const { status } = response,
      kind = response.headers.get('Content-Type'),
      text = await response.text();
    if (status === 204 || response.ok && kind?.startsWith('application/json')) {
      return { status, text };
    }
    if (kind?.startsWith('application/problem+json')) {
      const { code, detail } = JSON.parse(text);
      return { status, text: '', code, error: detail };
    }
    return {
      status,
      text: '',
      error: `a proxy responded instead of the node, with status ${status}`,
    };
  } catch {
    return { status: 0, text: '', error: 'no response' };
  }
}

/**
 * Requests a view of the cluster.
 * @type {(path: string) => Promise<Reply>}
 */
export function requestView(path) {
  return request(`cluster/${path}`, { timeoutMs: 5000 });
}

/**
 * Browsers and gateways rewrite a path with such a key, however it is escaped.
 * @type {(key: string) => boolean}
 */
const needsQuery = (key) => /^\.\.?$|[/\\]/.test(key);

/**
 * The path and query for an actor. `tail` follows the key in the path.
 * @type {(actor: ChosenActor, tail?: string, parameters?: Record<string, string>) => string}
 */
export function actorPath({ type, key }, tail = '', parameters = {}) {
  const query = String(new URLSearchParams(needsQuery(key) ? { key, ...parameters } : parameters));
  return `servers/${encodeURIComponent(type)}/${
    needsQuery(key) ? '-' : encodeURIComponent(key)
  }${tail}${query && '?'}${query}`;
}
