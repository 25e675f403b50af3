// The API as the page sees it: the shapes of src/http/document.rs and of the control plane's history and operations.
// For the type checker alone; the page does not load this file.

export interface Member { slot: string; node_id: number }
export interface Pause { by: string; reason: string; at: string; until: string }

/** `/v1/status`. */
export interface Status {
  cluster: string;
  self: Member;
  at: string;
  health: "ok" | "degraded" | "outage";
  problems: string[];
  findings: Finding[];
  tolerance: number | null;
  predicted_ms: { killed: number | null; silent: number | null; switchover: number | null } | null;
  settings: Settings;
  has_quorum: boolean;
  leader: Member | null;
  term: number;
  format_level: number;
  voters: number[];
  nodes: Node[];
  partitions: Partition[];
  pause: Pause | null;
  operations: Operation[];
  false_positives_total: number;
  recent_incidents: number;
}

/** An incident of `/v1/history`. */
export interface Incident { at: string; node: string; partition: number; kind: string; detail: string }

/** One of the problems, with the address of its runbook. */
export interface Finding { health: Status["health"]; text: string; runbook_url: string | null }

/** What the answering node has configured. */
export interface Settings {
  standbys: number;
  suspect_after_ms: number;
  heartbeat_interval_ms: number;
  objective_ms: number;
  objective_silent_ms: number;
}

export interface Replica { partition: number; role: string; epoch: number; lag_records: number | null; digest_equal: boolean | null }

export interface Node {
  node_id: number;
  slot: string;
  zone: string;
  state: "unknown" | "live" | "suspect" | "dead" | "stopped";
  last_heard_ms: number | null;
  voter: boolean;
  drain: { by: string; reason: string; at: string } | null;
  nofailover: boolean;
  suspect_after_ms: number | null;
  stopping: boolean;
  version: string | null;
  leader: number | null;
  actives: number;
  standbys: number;
  lag_records: number | null;
  lag_ms: number | null;
  http_address: string | null;
  config_hash: string | null;
  semantics_hash: string | null;
  stop_objections: string[] | null;
  replicas: Replica[];
}

export interface Standby extends Member {
  role: string | null;
  lag_records: number | null;
  lag_ms: number | null;
  digest_equal: boolean | null;
  promotable: boolean;
  reason: string | null;
}

export interface Partition {
  partition: number;
  epoch: number;
  state: "active" | "promoting" | "no_active" | "unknown";
  active: Member | null;
  since: string;
  commit_age_ms: number | null;
  input_lag_records: number | null;
  standbys: Standby[];
  promotable: number;
  pause: Pause | null;
  problem: string | null;
}

export type Phases = Record<string, number>;

/** An entry of `/v1/history`. */
export interface Change {
  seq: number;
  kind: "initial" | "failover" | "switchover";
  cause: string;
  partition: number;
  epoch: number;
  result: "pending" | "success" | "failed" | "superseded" | "withheld";
  by: string | null;
  at: string;
  from: Member | null;
  to: Member;
  evidence: { seen_by: string; what: string; at_ms: number }[];
  phases_ms: Phases;
  total_ms: number | null;
  pause_ms: number | null;
  records_caught_up: number;
  readings_replayed: number;
  passed_over: { slot: string; reason: string }[];
  false_positive: boolean;
  withheld: string | null;
  error: string | null;
}

/** An operator's act. */
export interface Operation {
  id: string;
  kind: string;
  by: string;
  reason: string;
  state: "running" | "done" | "failed";
  detail: string | null;
  steps: { partition: number; to: Member | null; state: string; pause_ms: number | null; detail: string | null }[];
}

/** `/v1/preflight/{action}`, and the body of a refusal. */
export interface Preflight {
  allowed: boolean;
  detail: string;
  partitions: {
    partition: number;
    from: Member | null;
    to: Member | null;
    predicted_ms: number | null;
    candidates: (Member & { reason: string | null; detail: string })[];
  }[];
}

/** A window, as SEMANTICS.md describes outputs. */
export interface Window {
  device: string;
  metric: string;
  window?: string;
  partition: number;
  window_start_ms: number;
  window_end_ms: number;
  count: number;
  mean: number | null;
  min: number | null;
  max: number | null;
  last: number | null;
  last_ms: number;
  final: boolean;
}

/** `/v1/windows`. */
export interface Windows {
  complete: boolean;
  missing: number[];
  /** Addresses of the nodes that hold the rest. */
  elsewhere: string[];
  next: string | null;
  partitions: {
    partition: number;
    windows: Window[];
    /** Only if they were asked for. */
    closed?: Window[];
    as_of: { slot: string; role: string; age_ms: number };
  }[];
}

/** What the page knows. */
export interface State {
  status: Status | null;
  /** When the status came, by `performance.now()`. */
  statusAt: number;
  /** When the node last answered anything. */
  heardAt: number;
  /** Whether a token is asked for: why. */
  refused: string | null;
  /** The history by number. */
  changes: Map<number, Change>;
  /** The incidents of the history, newest first. */
  incidents: Incident[];
  /** Phases of changes that go on, as they become known. */
  phases: Map<number, Phases>;
  /** Since when a change is seen here that goes on. */
  begun: Map<number, number>;
}
