// The JSON that the CLI prints, and the types that the page's modules share. Only the type checker reads this file.

export type Kind = 'failing' | 'stuck' | 'dead-lettered' | 'lost' | 'incomplete';
export type Child = Node | string | false | null | undefined;

export interface Named {
  consumer: string | null;
  key: string | null;
  display: string;
}

export interface Failure extends Named {
  kind: Kind;
  step: string | null;
  error: string;
  pattern: string;
  runs: number;
  since: string | null;
  last_at: string | null;
  is_running: boolean;
  dead_letter: { id: string; can_replay: boolean; received_at: string } | null;
}

export interface Attempt {
  run: number;
  at: string | null;
  duration_ms: number | null;
  outcome: string;
  step: string | null;
  error: string | null;
  trace_id: string | null;
  replay: boolean;
}

export interface Step {
  name: string;
  at: string | null;
  finished: boolean;
  /** With `--values`, as JSON. */
  json?: string;
}

export interface Key extends Named {
  consumer: string;
  key: string;
  status: string;
  left_seconds: number | null;
  verb: string;
  fence: number;
  runs: number;
  ended: string;
  due_at?: string;
  signal?: string;
  is_cancelled?: boolean;
  receipt: { progress: string; at: string | null; message: string | null; delivery: string | null } | null;
  written_at: string | null;
  expires_at: string | null;
  steps: Step[];
  attempts: Attempt[];
  failure: Failure | null;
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

export interface Waiting extends Named {
  id: string;
  reason: string;
  step: string | null;
  due_at: string;
  received_at: string;
}

/** A stored event that `keys find` prints. */
export interface FoundEvent extends Named {
  id: string;
  status: string;
  reason: string | null;
  received_at: string;
}

export interface InboxRow {
  id: string;
  display: string;
  state: string;
  error: string;
  receivedAt: string;
  canReplay: boolean;
}

export interface ReplayReport extends Named {
  id: string;
  outcome: 'succeeded' | 'already-done' | 'would-replay' | 'failed' | 'refused';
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
