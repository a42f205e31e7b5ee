// The program has generated this file with --print-typescript. Do not edit it.
// Types
/** Why a call or a subscription has failed, or a method has refused. */ export class CallError extends Error {
  name = 'CallError';
  /** A code of the API, such as `refused` or `forbidden`. `no_response` if no node has answered. */ code;
  /** The HTTP status. 0 without a response. */ status;
  /** Whether the call was applied, by any of its tries. */ outcome;
  /** With the code `refused`: the `Err` of the method. */ refusal;
  /** With the code `bad_call`: the path of the bad argument. */ field;
  /** The key of a change. A retry with it is safe, also if the outcome is unknown. */ idempotencyKey;
  /** Whether a later try may succeed. A subscription then goes on by itself. */ isTemporary;
  constructor(problem, goesOn = false){
    super(problem.detail);
    this.code = problem.code;
    this.status = problem.status;
    this.outcome = problem.outcome;
    this.refusal = problem.refusal;
    this.field = problem.field;
    this.idempotencyKey = problem.idempotencyKey;
    this.isTemporary = goesOn || isTemporary(problem);
  }
}
function isTemporary({ code, status }) {
  return code !== 'refused' && [
    0,
    408,
    429,
    502,
    503,
    504
  ].includes(status);
}
function noResponse(cause) {
  const detail = `no node has answered (${cause}); check the connection, and try again`;
  return {
    code: 'no_response',
    detail,
    status: 0,
    outcome: 'unknown'
  };
}
/** The problem in a response. A proxy or a layer of the application may have sent another text. */ function problemIn(response, text) {
  const { status, headers } = response;
  if (headers.get('Content-Type')?.startsWith('application/problem+json')) {
    const problem = parse(text);
    if (problem.outcome) return problem;
  }
  const detail = `the response has the status ${status}, and is not from the API: ${text.slice(0, 200)}`;
  const outcome = status >= 400 && status < 500 ? 'not_done' : 'unknown';
  return {
    code: 'other_response',
    detail,
    status,
    outcome
  };
}
// JSON, with exact integers
/** Parses JSON. An integer that a number would round becomes a bigint. */ function parse(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value, context)=>{
    if (!Number.isInteger(value) || Number.isSafeInteger(value)) return value;
    if (context?.source === undefined) throw new RangeError(`this engine would round ${value}`);
    return /^-?\d+$/.test(context.source) ? BigInt(context.source) : value;
  });
}
/** Makes JSON. A number that may be a rounded integer becomes a float, which no integer takes. */ function stringify(args) {
  const raw = (text)=>{
    const { rawJSON } = JSON;
    if (!rawJSON) throw new RangeError(`this engine cannot send ${text}`);
    return rawJSON(text);
  };
  return JSON.stringify(args, (name, value)=>{
    if (typeof value === 'bigint') {
      return Number.isSafeInteger(Number(value)) ? Number(value) : raw(String(value));
    }
    if (typeof value !== 'number' || Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value;
    if (!Number.isFinite(value)) throw new RangeError(`'${name}' is ${value}, which JSON lacks`);
    return raw(value.toExponential());
  });
}
// Calls
/** The time for one try of a call. The supplied load balancers give up on a node before that. */ const TRY_MS = 25_000;
function withQuery(path, args) {
  const given = Object.entries(args).filter(([, value])=>value !== undefined);
  return given.length ? `${path}&${new URLSearchParams(given)}` : path;
}
/** The pause after so many failures in a row, with jitter. */ function backoffMs(failures, maxMs) {
  return Math.min(100 * 2 ** failures, maxMs) * (1 + Math.random()) / 2;
}
function sleep(ms, signal) {
  return new Promise((resolve)=>{
    const wake = ()=>{
      clearTimeout(timer);
      signal.removeEventListener('abort', wake);
      resolve();
    };
    const timer = setTimeout(wake, signal.aborted ? 0 : ms);
    signal.addEventListener('abort', wake);
  });
}
async function tryOnce(client, path, init) {
  try {
    // The application's `fetch` may wait for something else, such as a token.
    const response = await new Promise((resolve, reject)=>{
      init.signal.addEventListener('abort', ()=>reject(init.signal.reason));
      client.fetch(client.url + path, init).then(resolve, reject);
    });
    const text = await response.text();
    const isReply = response.status === 204 || response.ok && response.headers.get('Content-Type')?.startsWith('application/json');
    return isReply ? {
      response,
      text
    } : {
      response,
      problem: problemIn(response, text)
    };
  } catch (cause) {
    return {
      problem: noResponse(cause)
    };
  }
}
/** Whether a failed try may have been applied. */ function isInDoubt(problem, response) {
  // A load balancer that retries returns the key, and reports only its last try. A page of another
  // origin cannot see that header.
  const mayBeRetried = response?.type === 'cors' || response?.headers.has('Idempotency-Key');
  return problem.outcome === 'unknown' || isTemporary(problem) && mayBeRetried === true;
}
async function call([client, connection], route, args = {}, options = {}) {
  options.signal?.throwIfAborted();
  const random = ()=>crypto.getRandomValues(new Uint32Array(4)).join('-');
  const key = route.isRead ? undefined : options.idempotencyKey ?? random();
  const [path, body] = route.verb === 'POST' ? [
    route.path,
    stringify(args)
  ] : [
    withQuery(route.path, args),
    null
  ];
  const timeout = AbortSignal.timeout(client.timeoutMs);
  const end = options.signal ? AbortSignal.any([
    timeout,
    options.signal
  ]) : timeout;
  let mayBeApplied = options.idempotencyKey !== undefined;
  for(let failures = 0;; failures++){
    const accept = [
      'application/json'
    ];
    if (route.isRead) accept.push('only=read');
    if (connection.follows(route.actor)) accept.push('with=version');
    const headers = new Headers({
      Accept: accept.join('; ')
    });
    if (body !== null) headers.set('Content-Type', 'application/json');
    if (key !== undefined) headers.set('Idempotency-Key', key);
    const signal = AbortSignal.any([
      end,
      AbortSignal.timeout(TRY_MS)
    ]);
    const init = {
      method: route.verb,
      headers,
      body,
      signal
    };
    const { response, text, problem } = await tryOnce(client, path, init);
    const version = response?.headers.get('Actor-Version') ?? undefined;
    if (!problem || problem.code === 'no_server' && route.ifAbsent !== undefined) {
      connection.dropValuesBefore(route.actor, version);
      return problem ? route.ifAbsent : text ? parse(text) : true;
    }
    mayBeApplied ||= isInDoubt(problem, response);
    if (isTemporary(problem)) {
      const askedMs = 1_000 * Number(response?.headers.get('Retry-After')) || 0;
      await sleep(askedMs + backoffMs(failures, 4_000), end);
      if (!end.aborted) continue;
    }
    // These answers are from the actor, which would have recognized an earlier try by its key.
    const coversAllTries = problem.code === 'refused' || problem.outcome === 'done';
    const ofChange = coversAllTries || !mayBeApplied ? problem.outcome : 'unknown';
    const outcome = route.isRead ? 'not_done' : ofChange;
    if (version || outcome !== 'not_done') connection.dropValuesBefore(route.actor, version);
    throw new CallError({
      ...problem,
      outcome,
      idempotencyKey: key
    });
  }
}
// Subscriptions
/** The subscriptions that begin within this time share their request. */ const BATCH_MS = 10;
/** Once the set has not changed for this long, one request takes over all subscriptions. */ const MERGE_MS = 2_000;
/** A node sends something every 15 seconds. */ const SILENCE_MAX_MS = 40_000;
/** A subscription that has worked for this long reconnects without a long pause. */ const STABLE_MS = 1_000;
const RECONNECT_MAX_MS = 15_000;
/** For how long a value that may be older than the user's last call waits for a later one. */ const HOLD_MAX_MS = 500;
/** A followed read, state or history, which outlasts its requests. */ class Subscription {
  source;
  /** The request that serves it. */ request;
  /** How many requests in a row have not served it for long. */ failures = 0;
  /** The problem with which its request ends. */ problem;
  #listeners;
  #firstFrameMs = Infinity;
  /** The data of the last value, unless an error has come since. */ #shown;
  /** The version that the user's last call has seen. */ #floor = '';
  #held;
  constructor(source, listeners){
    this.source = source;
    this.#listeners = listeners;
  }
  /** Its part of a request's body. */ json() {
    const { source } = this;
    return 'position' in source ? JSON.stringify({
      path: withQuery(source.path, {
        after: source.position
      })
    }) : `{"path":${JSON.stringify(source.path)},"arguments":${source.arguments ?? null}}`;
  }
  /** Leaves its request. The values of a new one include all calls that have returned. */ detach() {
    clearTimeout(this.#held?.timer);
    if (performance.now() - this.#firstFrameMs > STABLE_MS) this.failures = 0;
    [this.request, this.problem, this.#held] = [
      undefined,
      undefined,
      undefined
    ];
    [this.#floor, this.#firstFrameMs] = [
      '',
      Infinity
    ];
  }
  raiseFloor(version) {
    if (version > this.#floor) this.#floor = version;
  }
  receive(frame, restart) {
    if (frame.name === 'problem') {
      const problem = parse(frame.data);
      this.problem = new CallError({
        ...problem,
        outcome: 'not_done'
      }, problem.status >= 500);
      return;
    }
    this.#firstFrameMs = Math.min(this.#firstFrameMs, performance.now());
    if ('position' in this.source) {
      this.source.position = frame.id;
      return this.#receiveEvent(frame);
    }
    const value = frame.name === 'unchanged' ? this.#held?.frame : frame;
    if (value && frame.id < this.#floor) {
      this.#held = {
        frame: value,
        timer: this.#held?.timer ?? setTimeout(restart, HOLD_MAX_MS)
      };
    } else if (value) {
      clearTimeout(this.#held?.timer);
      this.#held = undefined;
      this.#show(value);
    }
  }
  fail(error) {
    this.#shown = undefined;
    isolated(()=>(this.#listeners[1] ?? console.error)(error));
  }
  #show({ name, data }) {
    if (data === this.#shown) return;
    if (name === 'refused') this.fail(new CallError(parse(data)));
    else isolated(()=>this.#listeners[0](parse(data)));
    this.#shown = data;
  }
  #receiveEvent({ name, data }) {
    if (name === 'message') {
      isolated(()=>this.#listeners[0](parse(data)));
    } else if (name !== 'start' && name !== 'skipped') {
      const detail = name === 'reset' ? 'the history was replaced, and begins again; discard the earlier events' : `some events are ${name}; the later ones follow`;
      this.fail(new CallError({
        code: name,
        detail,
        status: 410,
        outcome: 'not_done'
      }, true));
    }
  }
}
/** Runs a listener, whose exception must not stop the others. */ function isolated(listener) {
  try {
    listener();
  } catch (error) {
    console.error(error);
  }
}
/** The server-sent events of a response. A keep-alive is a frame without a name. */ async function* framesOf(body) {
  const [reader, decoder] = [
    body.getReader(),
    new TextDecoder()
  ];
  let frame = {
    name: '',
    id: '',
    data: ''
  };
  let rest = '';
  for(let chunk = await reader.read(); !chunk.done; chunk = await reader.read()){
    const lines = decoder.decode(chunk.value, {
      stream: true
    }).split('\n');
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? '';
    for (const line of lines.map((line)=>line.trimEnd())){
      if (line.startsWith('event: ')) frame.name = line.slice(7);
      else if (line.startsWith('id: ')) frame.id = line.slice(4);
      else if (line.startsWith('data: ')) frame.data += line.slice(6);
      else if (line === '') {
        yield frame;
        frame = {
          name: '',
          id: '',
          data: ''
        };
      }
    }
  }
}
/**
 * The request that has all subscriptions of a client. Those that are new, or must begin again,
 * share a second request until the next merge, so that they disturb no others.
 */ class Connection {
  #client;
  #layout;
  #wanted = new Set();
  #main;
  #second;
  #merge;
  #next;
  constructor(client, layout){
    this.#client = client;
    this.#layout = layout;
  }
  add(subscription) {
    const mergeLater = ()=>{
      clearTimeout(this.#merge);
      this.#merge = setTimeout(()=>this.#wanted.forEach((it)=>this.#restart(it)), MERGE_MS);
    };
    this.#wanted.add(subscription);
    this.#openIn(BATCH_MS);
    mergeLater();
    return ()=>{
      if (!this.#remove(subscription)) return;
      if (this.#wanted.size === 0) this.#openIn(BATCH_MS);
      mergeLater();
    };
  }
  follows(actor) {
    return this.#valuesOf(actor).length > 0;
  }
  /** Lets no value of an actor from before this version pass. Without one, they are read anew. */ dropValuesBefore(actor, version) {
    for (const subscription of this.#valuesOf(actor)){
      if (version !== undefined) subscription.raiseFloor(version);
      else this.#restart(subscription);
    }
  }
  #valuesOf(actor) {
    return [
      ...this.#wanted
    ].filter(({ source })=>'actor' in source && source.actor === actor);
  }
  #remove(subscription) {
    subscription.detach();
    return this.#wanted.delete(subscription);
  }
  #restart(subscription) {
    subscription.detach();
    this.#openIn(BATCH_MS);
  }
  /** Handles the end of a subscription's stream: it has failed or expired, or its node stops. */ #end(subscription, problem) {
    subscription.detach();
    const pauseMaxMs = problem ? RECONNECT_MAX_MS : STABLE_MS;
    const isFinal = problem?.isTemporary === false;
    if (isFinal) this.#remove(subscription);
    else this.#openIn(backoffMs(++subscription.failures, pauseMaxMs));
    // A single failure is usual in a deploy.
    if (problem && (isFinal || subscription.failures > 1)) subscription.fail(problem);
  }
  #openIn(ms) {
    const atMs = performance.now() + ms;
    if (this.#next && this.#next.atMs <= atMs) return;
    clearTimeout(this.#next?.timer);
    this.#next = {
      atMs,
      timer: setTimeout(()=>this.#open(), ms)
    };
  }
  async #open() {
    const [all, main, request] = [
      [
        ...this.#wanted
      ],
      this.#main,
      new AbortController()
    ];
    const onMain = all.filter((it)=>main && it.request === main);
    this.#next = undefined;
    this.#second?.abort();
    if (onMain.length > 0) {
      this.#second = request;
    } else {
      clearTimeout(this.#merge);
      main?.abort();
      this.#main = request;
    }
    const subscriptions = this.#fitting(all.filter((it)=>!onMain.includes(it)));
    if (subscriptions.length === 0) return;
    subscriptions.forEach((it)=>it.request = request);
    const problem = await this.#listen(subscriptions, request).catch(noResponse);
    const error = new CallError({
      ...problem,
      outcome: 'not_done'
    }, true);
    subscriptions.forEach((it)=>it.request === request && this.#end(it, error));
  }
  /** The subscriptions for a new request. Those beyond its limits end. */ #fitting(subscriptions) {
    const { subscriptionsMax, subscriptionsBytesMax } = this.#layout;
    const fitting = [];
    let bytes = 1;
    for (const subscription of subscriptions){
      subscription.detach();
      const sum = bytes + 1 + new TextEncoder().encode(subscription.json()).length;
      if (fitting.length < subscriptionsMax && sum <= subscriptionsBytesMax) {
        fitting.push(subscription);
        bytes = sum;
      } else if (this.#remove(subscription)) {
        const detail = `a client has at most ${subscriptionsMax} subscriptions, with ` + `${subscriptionsBytesMax} bytes of keys and arguments; stop some, or use a second client`;
        const problem = {
          code: 'too_large',
          detail,
          status: 413,
          outcome: 'not_done'
        };
        subscription.fail(new CallError(problem));
      }
    }
    // A listener of that error may have stopped others.
    return fitting.filter((it)=>this.#wanted.has(it));
  }
  /** Passes the events on. Returns the problem of the subscriptions that have had no end. */ async #listen(subscriptions, request) {
    const giveUp = ()=>subscriptions.forEach((it)=>it.request === request && this.#restart(it));
    let silence = setTimeout(giveUp, SILENCE_MAX_MS);
    try {
      const response = await this.#client.fetch(`${this.#client.url}/-/subscriptions`, {
        method: 'POST',
        headers: new Headers({
          'Content-Type': 'application/json',
          Accept: 'text/event-stream'
        }),
        body: `[${subscriptions.map((it)=>it.json()).join(',')}]`,
        signal: request.signal
      });
      const isStream = response.headers.get('Content-Type')?.startsWith('text/event-stream');
      if (!isStream || !response.body) return problemIn(response, await response.text());
      for await (const frame of framesOf(response.body)){
        clearTimeout(silence);
        silence = setTimeout(giveUp, SILENCE_MAX_MS);
        const [index, name] = frame.name.split('/');
        const subscription = subscriptions[Number(index)];
        if (!name || subscription?.request !== request) continue;
        if (name === 'end') this.#end(subscription, subscription.problem);
        else subscription.receive({
          ...frame,
          name
        }, ()=>this.#restart(subscription));
      }
      return noResponse('the stream has broken off');
    } finally{
      clearTimeout(silence);
    }
  }
}
// Stores
const LOADING = {
  value: undefined,
  error: undefined
};
/** Follows a value while it has listeners. */ class ValueStore {
  #follow;
  #listeners = new Set();
  #snapshot = LOADING;
  #stop;
  constructor(follow){
    this.#follow = follow;
  }
  getSnapshot = ()=>this.#snapshot;
  subscribe = (listener)=>{
    const notify = ()=>isolated(()=>listener(this.#snapshot));
    this.#listeners.add(notify);
    this.#stop ??= this.#follow((value)=>this.#set({
        value,
        error: undefined
      }), (error)=>{
      // The next listener tries again, for example after a sign-in.
      if (!error.isTemporary && error.code !== 'refused') this.#end();
      this.#set({
        value: error.isTemporary ? this.#snapshot.value : undefined,
        error
      });
    });
    notify();
    return ()=>{
      this.#listeners.delete(notify);
      // React subscribes again at once whenever it gets another function.
      queueMicrotask(()=>{
        if (this.#listeners.size > 0) return;
        this.#end();
        this.#snapshot = LOADING;
      });
    };
  };
  #end() {
    this.#stop?.();
    this.#stop = undefined;
  }
  #set(snapshot) {
    this.#snapshot = snapshot;
    this.#listeners.forEach((notify)=>notify());
  }
}
/** The stores that are in use, so that each rendering of a component finds the same one. */ class StoreCache {
  #stores = new Map();
  #cleanup = new FinalizationRegistry((key)=>{
    if (!this.#stores.get(key)?.deref()) this.#stores.delete(key);
  });
  get(key, create) {
    let store = this.#stores.get(key)?.deref();
    if (!store) {
      store = create();
      this.#stores.set(key, new WeakRef(store));
      this.#cleanup.register(store, key);
    }
    return store;
  }
}
// Handles
/** Builds the functions that the interface `Api` describes. Use `createApi` instead. */ export function handlesFor(layout, options) {
  const client = {
    url: (options.url ?? layout.path).replace(/\/$/, ''),
    fetch: (url, init)=>(options.fetch ?? fetch)(url, init),
    timeoutMs: options.timeoutMs ?? 60_000
  };
  const [connection, stores] = [
    new Connection(client, layout),
    new StoreCache()
  ];
  const method = (route)=>{
    const send = (args, options)=>call([
        client,
        connection
      ], route, args, options);
    const attempt = (args, options)=>send(args, options).then((value)=>({
          ok: true,
          value
        }), (error)=>{
        if (error instanceof CallError) return {
          ok: false,
          error
        };
        throw error;
      });
    return Object.assign(send, {
      try: attempt
    });
  };
  /** The function `follow`, whose first parameter may be left out. */ const follower = (source)=>(...parameters)=>{
      const args = typeof parameters[0] === 'function' ? {} : parameters.shift() ?? {};
      const listeners = parameters;
      return connection.add(new Subscription(source(args), listeners));
    };
  const read = (route, stream)=>{
    const { path, actor } = route;
    const follow = follower((args)=>stream ? {
        path: stream,
        actor
      } : {
        path,
        actor,
        arguments: stringify(args)
      });
    const store = (args = {})=>{
      const sorted = Object.entries(args).sort(([one], [other])=>one < other ? -1 : 1);
      const json = stringify(Object.fromEntries(sorted));
      const create = ()=>new ValueStore((...listeners)=>follow(parse(json), ...listeners));
      return stores.get(`${path} ${json}`, create);
    };
    return Object.assign(method(route), {
      follow,
      store
    });
  };
  // The key is in the query, since browsers and proxies rewrite paths with `.`, `..` or `%2F`.
  const handle = (base, methods, key)=>{
    const at = (tail)=>`${base}/-${tail}?key=${encodeURIComponent(key)}`;
    const actor = at('');
    const events = follower(({ after, last })=>({
        path: withQuery(at('/-/events'), {
          last
        }),
        position: after
      }));
    const own = methods.map(([name, isRead])=>{
      const path = at(`/${encodeURIComponent(name)}`);
      const route = {
        verb: 'POST',
        path,
        isRead,
        actor
      };
      return [
        name,
        isRead ? read(route) : method(route)
      ];
    });
    const state = {
      verb: 'GET',
      path: actor,
      isRead: true,
      actor,
      ifAbsent: null
    };
    return {
      $state: read(state, at('/-/changes')),
      $events: {
        follow: events
      },
      $history: method({
        verb: 'GET',
        path: at('/-/history'),
        isRead: true
      }),
      $delete: method({
        verb: 'DELETE',
        path: actor,
        isRead: false,
        actor,
        ifAbsent: false
      }),
      ...Object.fromEntries(own)
    };
  };
  return Object.fromEntries(layout.types.map(([name, methods])=>{
    const base = `/${encodeURIComponent(name)}`;
    const $keys = method({
      verb: 'GET',
      path: `${base}?`,
      isRead: true
    });
    return [
      name,
      Object.assign((key)=>handle(base, methods, key), {
        $keys
      })
    ];
  }));
}
const LAYOUT = {
  path: "/actors",
  subscriptionsMax: 256,
  subscriptionsBytesMax: 65536,
  types: [
    [
      "notebook",
      [
        [
          "add",
          false
        ],
        [
          "remove",
          false
        ],
        [
          "notes",
          true
        ]
      ]
    ]
  ]
};
/** Makes a client. All its subscriptions share one connection, so a page needs only one. */ export function createApi(options = {}) {
  return handlesFor(LAYOUT, options);
}
