// The types of the scripts. Only the type checker reads this file.

// The responses, with the fields that the dashboard reads. `src/inspect/` defines most of them.

interface Cluster {
  node: string;
  release: string;
  status: string;
  epoch: number;
  time_ms: number;
  types: string[];
  callable_types: string[];
  is_read_only?: boolean;
  timed_bounds_us: number[];
  nodes: ClusterNode[];
}
interface ClusterNode {
  name: string;
  is_member?: boolean;
  is_leaving?: boolean;
  stopped?: string | null;
  switch?: 'kill' | 'start' | null;
  vitals?: Vitals | null;
}
type VitalsCount =
  | 'awake' | 'at_rest' | 'kept' | 'copies_missing' | 'busy' | 'moves' | 'actors_max' | 'state_max'
  | 'memory_used' | 'memory_after_failover' | 'writes_refused'
  | 'offloaded' | 'offloaded_bytes' | 'offloaded_damaged'
  | 'job_attempts' | `jobs_${'running' | 'waiting' | 'max' | 'oldest_ms' | 'highest_attempt'}`;
interface Vitals extends Record<VitalsCount, number> {
  is_ready: boolean;
  memory_max: number | null;
  disk_bytes: number | null;
  disk_behind_ms: number | null;
  disk_capacity?: number | null;
  disk_sync_ms?: number | null;
  restore_point_age_ms?: number;
  repositories?: { location: string }[];
  alarms: Alarm[];
  calls: CallCounts[];
  loads: Histogram;
  largest_states: { server_type: string; bytes: number }[];
}
type Alarm = { kind: string; text: string; since_ms: number };
type Histogram = { timed: number[]; timed_us: number };
type CallCounts = Histogram & { server_type: string; calls: number; not_done: number; unknown: number };
type Place = { owner: string | null; keepers: string[]; version: number };

interface Activity {
  problem_count: number;
  states: Record<string, string>;
  problems: ClusterProblem[];
  notices: ClusterProblem[];
  types: Listing<{ actor_type: string; methods: MethodInfo[] }>;
  methods: Listing<MethodStats>;
  jobs: Listing<Job>;
  sends: Listing<Sends>;
}
type ClusterProblem = Record<'kind' | 'actor_type' | 'text', string> & Record<'key' | 'method', string | null>;
type Listing<T> = { items: T[]; omitted?: number; unanswered?: Unanswered[] };
type Unanswered = { node: string; reason: string };
type MethodInfo = { method: string; is_public: boolean | null; example: string };
type MethodFigure = 'calls' | 'refusals' | 'failures' | 'timeouts' | 'overloads' | 'handler_us' | 'mailbox_us';
type MethodFailure = { key: string; error: string; at_ms: number };
interface MethodStats {
  actor_type: string;
  method: string;
  recent: Record<MethodFigure, number>;
  last_error: MethodFailure | null;
}
interface TopActor extends Record<'calls' | 'handler_us' | 'queue' | 'size_bytes', number> {
  actor_type: string;
  key: string;
  node: string;
  method: string | null;
}
interface Job extends Record<'actor_type' | 'key' | 'name' | 'job_type', string> {
  since_ms: number;
  attempt: number;
  waits_for: string | null;
  last_error: string | null;
  next_attempt_ms: number | null;
}
interface Sends extends Record<'sender_type' | 'sender' | 'receiver', string> {
  receiver_type: string | null;
  count: number;
  since_ms: number;
  reason: string | null;
}
type ActorTimer = { name: string; method: string | null; due_ms: number; every_ms: number | null };
type ActorTable = { name: string; rows: number; size_bytes: number; journal_bytes: number };
interface ActorDetails extends Place, Record<'size_bytes' | 'state_bytes' | 'queue' | 'sends_omitted', number> {
  residency: string;
  running: { method: string | null; since_ms: number | null } | null;
  tables: ActorTable[];
  timers: ActorTimer[];
  jobs: Job[];
  sends: Sends[];
  unanswered: Unanswered[];
}

// The dashboard's own data.

type RequestOptions = { body?: string; id?: string; timeoutMs?: number };
type Reply = { status: number; text: string; code?: string; error?: string };
type Update<T> = (child: HTMLElement, item: T, index: number) => void;
type Link = { text: string; href?: string };
type Column<T> = { title: string; of: (item: T) => string | Link; isFigure?: boolean; isBad?: (item: T) => boolean };
type Problem = { kind: string; link?: Link; text: string };
type ShownNode = ClusterNode & { state: string; seenAt: number; column: number; label: string };
type Loss = { name: string; at: number; noticedAt: number };
type Reward = { begun: number; ended: number; error?: string };
type Increment = { calls: number; failed: number; timedUs: number; timed: number[] };
type SampleField = 'rate' | 'failures' | 'mean' | 'tail' | 'kept' | 'missing';
type Sample = { at: number; ms: number; counts: Increment[] } & Partial<Record<SampleField, number>>;
type Line = { field: SampleField; words: (value: number) => string };
/** `version` is that of the shown state. */
type ChosenActor = { type: string; key: string; version?: number; freshUntil?: number };
interface Gauge {
  what: string;
  used: number;
  max?: number | null;
  estimate?: number;
  format?: (value: number) => string;
  remark: string;
  isBad: boolean;
}
interface KeyListing {
  type: string;
  keys: string[];
  prefix: string;
  trail: string[];
  next: string | null;
  askedAt: number | null;
  failedIn: number | null;
  error?: string;
}

interface JSON {
  rawJSON?(text: string): unknown;
}
