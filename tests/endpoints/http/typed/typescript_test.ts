// Tests the generated client against the node of `typescript.rs`. A `fetch` of the test plays the
// faults of a network. Each `@ts-expect-error` marks what the type checker must refuse.

import { type Api, type ApiOptions, CallError, createApi, type Types } from './api.ts';

type Fetch = NonNullable<ApiOptions['fetch']>;

const direct: Fetch = (url, init) => {
  init.headers.set('x-user', 'ann');
  return fetch(url, init);
};

function apiWith(fetch: Fetch = direct, timeoutMs = 60_000): Api {
  return createApi({ url: Deno.args[0] ?? '', fetch, timeoutMs });
}

function equal<T>(found: T, wanted: NoInfer<T>): void {
  const options = { depth: 20, sorted: true };
  const [one, other] = [Deno.inspect(found, options), Deno.inspect(wanted, options)];
  if (one !== other) throw new Error(`${one} is not ${other}`);
}

async function until(condition: () => boolean): Promise<void> {
  for (const end = Date.now() + 60_000; !condition();) {
    if (Date.now() > end) throw new Error(`timed out until ${condition}`);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}

async function failure(call: Promise<unknown>): Promise<CallError> {
  const error = await call.then(() => undefined, (error) => error);
  if (error instanceof CallError) return error;
  throw error ?? new Error('it has succeeded');
}

function test(name: string, fn: () => Promise<void>): void {
  Deno.test({ name, fn, sanitizeOps: false, sanitizeResources: false });
}

const isStream = (url: string): boolean => url.endsWith('/-/subscriptions');

test('each row of the table has a type, and comes back as it was', async () => {
  const mirror = apiWith().mirror('rows');
  const rows: Types.Row[] = [
    'empty',
    { patch: { city: null, motto: 'onward' } },
    { flattened: { id: 1, city: null, motto: null, z: [1] } },
    { internal: { type: 'Edit', city: 'Rome', motto: null } },
    { internal: { type: 'Scores', by_year: { 2030: 1 } } },
    { adjacent: { type: 'Move', content: [1, -1] } },
    { adjacent: { type: 'Stop' } },
    { untagged: 0.5 },
    { untagged: { x: 1 } },
    { transparent: 'ä\n\u2028🦀' },
    { closed: { open: true, host: '127.0.0.1' } },
    { unit: null },
    { tuple: [1, 'a', [true, false]] },
    { bytes: [0, 255] },
    { char: 'ß' },
    { floats: { single: 0.5, double: 2 ** 60 } },
    { floats: { single: 1, double: 1e300 } },
    { long: { unsigned: 2n ** 64n - 1n, signed: -(2n ** 53n) - 1n } },
    { long: { unsigned: Number.MAX_SAFE_INTEGER, signed: -1 } },
    { wide: { unsigned: 2n ** 128n - 1n, signed: -(2n ** 127n) } },
    { by_number: { '-2': 2 } },
    { by_flag: { true: 1 } },
    { by_color: { Green: 1 } },
    { any: { value: { list: [null, 2n ** 60n + 1n, '12345678901234567890'] } } },
  ];
  for (const row of rows) {
    equal((await mirror.put({ row })).row, row);
    const refused = await mirror.reject.try({ row });
    equal(refused.ok ? undefined : refused.error.refusal?.row, row);
  }
  const changed: [Types.Row, Types.Row][] = [
    [{ skips: { pin: 1 } }, { skips: { id: 1, limit: 7 } }],
    [{ converted: [3, 2] }, { converted: [6, 2] }],
    [{ renamed: { lastName: 'Lee', in: 1 } }, { renamed: { lastName: 'Lee', out: 1 } }],
    [{ tree: { weight: 1, children: [] } }, { tree: { weight: 2, children: [] } }],
  ];
  for (const [row, shown] of changed) equal((await mirror.show({ row })).row, shown);
});

test('the type checker and the node refuse the same mistakes', async () => {
  const api = apiWith();
  const [mirror, wallet] = [api.mirror('mistakes'), api.wallet('mistakes')];
  const mistakes = [
    // @ts-expect-error: the tag is misspelt
    mirror.put({ row: { adjacent: { type: 'Halt' } } }),
    // @ts-expect-error: the tuple is too short
    mirror.put({ row: { tuple: [1, 'a'] } }),
    // @ts-expect-error: the field is unknown
    mirror.put({ row: { closed: { open: true, shut: false } } }),
    // @ts-expect-error: the key is no color
    mirror.put({ row: { by_color: { Blue: 1 } } }),
    // @ts-expect-error: the argument is required
    wallet.deposit(),
    // @ts-expect-error: the method has no arguments
    wallet.caller({ name: 'bob' }),
  ];
  for (const error of await Promise.all(mistakes.map(failure))) equal(error.code, 'bad_call');
  // @ts-expect-error: the method is private
  equal(wallet.mint, undefined);
  // @ts-expect-error: a change cannot be followed
  equal(wallet.deposit.follow, undefined);
  // @ts-expect-error: the balance may exceed a number
  const balance: number = await wallet.balance();
  equal(balance, 0);
});

test('a number that may have been rounded is no integer', async () => {
  const mirror = apiWith().mirror('rounded');
  for (const unsigned of [2 ** 53, 2 ** 60]) {
    const error = await failure(mirror.put({ row: { long: { unsigned, signed: 0 } } }));
    equal([error.code, error.field], ['bad_call', 'row.long.unsigned']);
  }
  const error = await mirror.put({ row: { untagged: NaN } }).catch((error) => error);
  equal(error instanceof RangeError, true);
});

test('names and keys may have any spelling', async () => {
  for (const key of ['..', '-', 'a/b?c=d&e#f %2F+ü']) {
    const odd = apiWith()['odd-one'](key);
    const promise: Types.Promise = { size: 'it\'s "big"', greeting: [[], [[]]] };
    equal(await odd.constructor({ in: promise }), promise);
    equal(await odd.try({ key: 'other' }), 'other');
    equal(await odd.$state(), null);
    await odd.typeof({ größe: 3 });
    equal((await odd.$state())?.['a "b"\n\\'], 3);
  }
});

test('the state, the history, the keys and the deletion have their routes', async () => {
  const api = apiWith();
  const wallet = api.wallet('routes');
  for (const cents of [1, 2, 3]) await wallet.deposit({ cents });
  const last = await wallet.$history({ limit: 1 });
  const before = await wallet.$history({ until: last.start });
  equal(before.events.map(({ event }) => event.cents), [1, 2]);
  equal(await api.wallet.$keys({ prefix: 'rou' }), { keys: ['routes'], next: null });
  const refused = await wallet.withdraw.try({ cents: 10, withStatus: 429 });
  equal(refused.ok || [refused.error.refusal, refused.error.isTemporary], [{ Status: 429 }, false]);
  equal([await wallet.$delete(), await wallet.$delete()], [true, false]);
});

test('a change whose responses are lost counts once', async () => {
  let tries = 0;
  const wallet = apiWith(async (url, init) => {
    const response = await direct(url, init);
    if (++tries === 1) throw new TypeError('the connection was reset');
    return tries === 2 ? new Response('Bad Gateway', { status: 502 }) : response;
  }).wallet('lost');
  equal([await wallet.deposit({ cents: 5 }), tries], [5, 3]);
});

test('an error says whether any try was applied', async () => {
  const outage = (headers = {}): Response =>
    Response.json({ code: 'not_serving', detail: '', status: 503, outcome: 'not_done' }, {
      status: 503,
      headers: { 'Content-Type': 'application/problem+json', ...headers },
    });
  /** The error of a deposit whose tries get these responses, and then no more time. */
  const errorAfter = (...tries: Fetch[]): Promise<CallError> => {
    const end = new AbortController();
    const wallet = apiWith(async (url, init) => {
      const response = await (tries.shift() ?? direct)(url, init);
      if (tries.length === 0) setTimeout(() => end.abort());
      return response;
    }).wallet('doubt');
    return failure(wallet.deposit({ cents: 5 }, { signal: end.signal }));
  };
  const refuse: Fetch = () => Promise.resolve(outage());
  const retry: Fetch = () => Promise.resolve(outage({ 'Idempotency-Key': '1' }));
  const lose: Fetch = (url, init) => direct(url, init).then(() => Promise.reject('reset'));
  equal((await errorAfter(refuse, refuse)).outcome, 'not_done');
  equal((await errorAfter(retry)).outcome, 'unknown');
  const { code, outcome, idempotencyKey } = await errorAfter(lose, refuse);
  equal([code, outcome], ['not_serving', 'unknown']);
  const signedOut = apiWith((url, init) => fetch(url, init)).wallet('doubt');
  const retried = await failure(signedOut.deposit({ cents: 5 }, { idempotencyKey }));
  equal([retried.code, retried.outcome], ['unauthenticated', 'unknown']);
  equal(await apiWith().wallet('doubt').deposit({ cents: 5 }, { idempotencyKey }), 5);
  const offline = apiWith(() => new Promise(() => {}), 1).wallet('doubt');
  equal((await failure(offline.deposit({ cents: 1 }))).outcome, 'unknown');
  equal((await failure(offline.balance())).outcome, 'not_done');
});

test('50 actors share one connection, and a subscription fails alone', async () => {
  let connections = 0;
  const api = apiWith((url, init) => {
    if (isStream(url)) connections += 1;
    return direct(url, init);
  });
  const wallets = Array.from({ length: 50 }, (_, at) => api.wallet(`many ${at}`));
  const seen: unknown[] = [];
  const codes: string[] = [];
  const stops = wallets.map((wallet, at) =>
    at % 2
      ? wallet.balance.follow((cents) => seen[at] = cents)
      : wallet.$events.follow(({ event }) => seen[at] = event.cents)
  );
  const record = ({ code }: CallError): number => codes.push(code);
  api.wallet('secret').balance.follow(() => codes.push('a value'), record);
  const large = { texts: { text: 'x'.repeat(70_000) } };
  api.wallet('large').echo.follow(large, () => codes.push('a value'), record);
  await Promise.all(wallets.map((_, at) => apiWith().wallet(`many ${at}`).deposit({ cents: at })));
  await until(() => wallets.every((_, at) => seen[at] === at) && codes.length === 2);
  equal([connections, codes], [1, ['too_large', 'forbidden']]);
  stops.forEach((stop) => stop());
});

test('subscriptions outlast their grants and an outage, without a gap or a repeat', async () => {
  let [connections, isDown] = [0, false];
  const wallet = apiWith((url, init) => {
    if (isStream(url)) connections += 1;
    return isDown ? Promise.reject('offline') : direct(url, init);
  }).wallet('brief');
  const numbers: number[] = [];
  const stop = wallet.$events.follow(({ number }) => numbers.push(number), () => {});
  const balance = wallet.balance.store();
  const unsubscribe = balance.subscribe(() => {});
  for (let count = 1; count <= 3; count++) {
    const before = connections;
    await apiWith().wallet('brief').deposit({ cents: 1 });
    await until(() => connections > before && balance.getSnapshot().value === count);
  }
  isDown = true;
  await until(() => balance.getSnapshot().error?.code === 'no_response');
  equal(balance.getSnapshot().value, 3);
  await apiWith().wallet('brief').deposit({ cents: 1 });
  isDown = false;
  await until(() => balance.getSnapshot().value === 4 && numbers.length >= 4);
  equal([balance.getSnapshot().error, numbers], [undefined, [1, 2, 3, 4]]);
  [stop, unsubscribe].forEach((end) => end());
});

test('a subscription that begins again disturbs no other', async () => {
  const bodies: string[] = [];
  const api = apiWith((url, init) => {
    bodies.push(String(init.body));
    return direct(url, init);
  });
  const stops = ['steady', 'brief'].map((key) => api.wallet(key).balance.follow(() => {}));
  await until(() => bodies.length >= 3);
  equal(bodies.slice(0, 3).map((body) => body.includes('steady')), [true, false, false]);
  stops.forEach((stop) => stop());
});

test('a new subscription disturbs no other, and then all share one request again', async () => {
  const requests: RequestInit[] = [];
  const api = apiWith((url, init) => {
    requests.push(init);
    return direct(url, init);
  });
  const stops = [];
  for (const key of ['first', 'second']) {
    let hasValue = false;
    stops.push(api.wallet(key).balance.follow(() => hasValue = true));
    await until(() => hasValue);
  }
  await until(() => requests.length === 3);
  const states = requests.map((it) => [JSON.parse(String(it.body)).length, it.signal?.aborted]);
  equal(states, [[1, true], [1, true], [2, false]]);
  stops.forEach((stop) => stop());
  await until(() => requests.every(({ signal }) => signal?.aborted));
});

test('a store that was denied tries again for its next listener', async () => {
  let send: Fetch = (url, init) => fetch(url, init);
  const store = apiWith((url, init) => send(url, init)).wallet('later').balance.store();
  const stops = [store.subscribe(() => {})];
  await until(() => store.getSnapshot().error?.status === 401);
  send = direct;
  stops.push(store.subscribe(() => {}));
  await until(() => store.getSnapshot().value === 0);
  stops.forEach((stop) => stop());
});

for (const [isRead, hasVersions] of [[false, true], [false, false], [true, true], [true, false]]) {
  const key = `${isRead ? 'read' : 'change'} ${hasVersions ? 'with' : 'without'} a version`;
  test(`a late value from before the user's ${key} is dropped`, async () => {
    let [gate, waiting] = [Promise.resolve(), 0];
    const wallet = apiWith(async (url, init) => {
      if (!hasVersions) init.headers.delete('Accept');
      const response = await direct(url, init);
      if (!isStream(url)) return response;
      const delayed = new TransformStream({
        async transform(chunk, controller): Promise<void> {
          waiting += 1;
          await gate;
          controller.enqueue(chunk);
        },
      });
      return new Response(response.body?.pipeThrough(delayed), response);
    }).wallet(key);
    const seen: unknown[] = [];
    const stop = wallet.balance.follow((cents) => seen.push(cents));
    await until(() => seen.length === 1);
    let open = (): void => {};
    [gate, waiting] = [new Promise((resolve) => open = resolve), 0];
    await apiWith().wallet(key).deposit({ cents: 1 });
    await until(() => waiting > 0);
    await (isRead ? apiWith().wallet(key) : wallet).deposit({ cents: 10 });
    if (isRead) await wallet.$state();
    open();
    await until(() => seen.includes(11));
    equal(seen, [0, 11]);
    stop();
  });
}

test('a store keeps the contracts of React and of Svelte', async () => {
  /** The parameters of React's `useSyncExternalStore`. */
  const react = <T>(subscribe: (onChange: () => void) => () => void, getSnapshot: () => T): T[] => {
    const rendered = [getSnapshot()];
    stops.push(subscribe(() => rendered.at(-1) === getSnapshot() || rendered.push(getSnapshot())));
    return rendered;
  };
  /** A `Readable` of Svelte. */
  const svelte = <T>(
    store: { subscribe(this: void, run: (value: T) => void): () => void },
  ): T[] => {
    const values: T[] = [];
    stops.push(store.subscribe((value) => values.push(value)));
    return values;
  };
  const stops: (() => void)[] = [];
  const api = apiWith();
  const render = () => api.door('store').fits.store({ key: 7 });
  const store = render();
  const views = [react(store.subscribe, store.getSnapshot), svelte(store)];
  for (const view of views) equal(view, [{ value: undefined, error: undefined }]);
  await until(() => store.getSnapshot().error?.refusal === 'Missing');
  await api.door('store').build({ key: 7 });
  await until(() => store.getSnapshot().value === true);
  for (const view of views) equal(view.map(({ value }) => value), [undefined, undefined, true]);
  equal([render() === store, api.door('store').fits.store({ key: 8 }) === store], [true, false]);
  stops.forEach((stop) => stop());
  await until(() => store.getSnapshot().value === undefined);
});
