//! Metrics, rules and dashboards, against a cluster whose nodes are killed.

#![allow(unreachable_pub, reason = "a test")]

mod counters;
mod dashboards;
mod expressions;
mod latency;
mod prometheus;
mod scrape;
mod values;
