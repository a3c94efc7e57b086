// The JSON that the CLI prints, and the types that the page's modules share. Only the type checker reads this file.

export type Status =
  | 'dead-lettered'
  | 'lost'
  | 'incomplete'
  | 'stuck'
  | 'failing'
  | 'running'
  | 'waiting'
  | 'stale'
  | 'done'
  | 'cancelled'
  | 'discarded';
export type Child = Node | string | false | null | undefined;

export interface Named {
  consumer: string | null;
  key: string | null;
  display: string;
}

/** A line of `list`. */
export interface EventRow extends Named {
  event_status: Status | null;
  id: string | null;
  event_id: string | null;
  detail: string;
  step: string | null;
  since: string | null;
  last_at: string | null;
  due_at: string | null;
  signal: string | null;
  is_stored: boolean;
  can_replay: boolean;
  /** Only a failure has these. */
  pattern?: string;
  error?: string;
}

export interface Finding extends Named {
  pattern: string;
  detail: string;
  found_at: string;
}

/** A line of `show`. */
export interface EventPage extends EventRow {
  is_partial: boolean;
  record: Key | null;
  request: Letter | null;
  other_events: EventRow[];
  findings: Finding[];
  note: string | null;
  actions: Offer[];
}

export interface Offer {
  label: string;
  /** The subcommand and its options, without the target. */
  arguments: string[];
  summary: string;
  consequence: string;
  is_suggested: boolean;
}

export interface Handler {
  consumer: string | null;
  counts: Partial<Record<Status, number>>;
  last_success_at: string | null;
  reported_at: string | null;
  succeeded: number;
  failed: number;
  duplicates: number;
}

export interface Totals {
  handlers: Handler[];
  findings: Finding[];
  has_tasks: boolean;
  has_unread_keys: boolean;
}

export interface Attempt {
  run: number;
  at: string | null;
  duration_ms: number | null;
  outcome: string;
  step: string | null;
  after_step?: string;
  error: string | null;
  trace_id: string | null;
  replay: boolean;
}

export interface Step {
  name: string;
  at: string | null;
  finished: boolean;
  has_failed?: boolean;
  sleep_until?: string;
  is_signalled?: boolean;
  is_in_batch?: boolean;
  wait?: string;
  /** With `--values`, as JSON. */
  json?: string;
}

/** A step in the story of a done key. */
export interface EndedStep {
  name: string;
  at: string | null;
  end: string;
  detail: string;
  is_in_batch?: boolean;
}

export interface Key {
  status: string;
  state: string;
  due_at?: string;
  signals?: { name: string }[];
  was_cancelled?: boolean;
  is_erased?: boolean;
  is_freed?: boolean;
  receipt: { progress: string; at: string | null; message: string | null; delivery: string | null } | null;
  written_at: string | null;
  steps: Step[];
  story?: { steps: EndedStep[]; untold: number };
  batches?: { lines: string[] }[];
  late_signals?: { name: string }[];
  attempts: Attempt[];
}

export interface Task {
  task_id: string;
  task_type?: string;
  state: string;
  why?: string;
  created_at?: string;
  updated_at?: string;
  run_before?: string;
}

export interface Letter {
  id: string;
  state: string;
  source: string;
  route?: string;
  omitted?: string[];
  reason?: string;
  consumer?: string;
  key?: string;
  source_message_id?: string;
  subscription?: string;
  attempts?: number;
  published_at?: string;
  received_at?: string;
  attributes?: Record<string, string>;
  headers?: [string, string][];
  query?: string;
  ordering_key?: string;
  data_len?: number;
  whole?: boolean;
  redriven?: { message_id: string; topic: string; at: string };
  discarded_at?: string;
}

export interface ReplayReport extends Named {
  id: string;
  outcome: 'succeeded' | 'already-done' | 'waiting' | 'would-replay' | 'failed' | 'refused';
  detail: string | null;
  omitted: string[];
}

export interface Column<Row> {
  name: string;
  /** A class that sets the width and the alignment. */
  style: string;
  cell: (row: Row) => Child;
}

export interface Context {
  params: URLSearchParams;
  /** Aborts when the user leaves the view. */
  signal: AbortSignal;
  /** Shows a problem above the view, such as an unreadable record. */
  warn: (message: string) => void;
}

export type View = (context: Context) => Promise<{ title: string; content: Child[] }>;
