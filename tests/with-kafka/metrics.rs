//! Metrics, rules and dashboards, against a cluster whose nodes are killed.

mod counters;
mod dashboards;
mod expressions;
mod latency;
mod marks;
pub mod prometheus;
mod scrape;
mod tiles;
mod values;
mod week;
