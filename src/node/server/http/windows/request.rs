//! The parameters of a query for windows or alarms.

use std::num::NonZeroUsize;
use std::time::Duration;

use axum::http::Uri;
use hotspare_api::openapi;
use hotspare_types::PartitionId;
use hotspare_types::units::Timespan;
use hotspare_windows::store::{AlarmPosition, Cursor, Query, QueryKind};

use crate::http::error::HttpError;
use crate::http::query::Parameters;

const MAX_AGE_DEFAULT: Duration = Duration::from_secs(1);
/// The maximum number of closed windows returned per series.
const CLOSED_MAX: usize = 100;
const NEWEST_MAX: usize = 500;

pub(super) struct WindowsRequest {
    pub(super) query: Query,
    /// The partition at which a paginated query resumes.
    pub(super) first: PartitionId,
    pub(super) partition: Option<PartitionId>,
    range_ms: (Option<i64>, Option<i64>),
    pub(super) max_age: Duration,
    pub(super) only_active: bool,
    /// The number of closed windows to return per series.
    pub(super) closed: usize,
}

impl WindowsRequest {
    pub(super) fn parse(uri: &Uri, windows_max: usize) -> Result<Self, HttpError> {
        let is_for_alarms = uri.path() == "/v1/alarms";
        let mut parameters = Parameters::of(uri)?;
        let labels = parameters.0.extract_if(.., |(name, _)| is_for_alarms && name == "label");
        let labels = labels.map(|(_, text)| read_label(&text)).collect::<Result<_, _>>()?;
        let parameters = parameters.only(if is_for_alarms { openapi::ALARMS } else { openapi::WINDOWS })?;
        let text = |name| parameters.text(name).map(str::to_owned);
        let kind = if is_for_alarms { QueryKind::Alarms(text("alarm")) } else { QueryKind::Windows };
        let partition = parameters.parse("partition", "its number, from 0")?.map(PartitionId);
        let cursor = parameters.text("cursor").map(read_cursor).transpose()?;
        let max_age: Option<Timespan> = parameters.parse("max_age", "a duration such as 1s")?;
        let moment = "milliseconds since 1970";
        let range_ms = (parameters.parse("from_ms", moment)?, parameters.parse("to_ms", moment)?);
        let only_active = match parameters.text("role") {
            None | Some("any") => false,
            Some("active") => true,
            Some(other) => {
                return Err(HttpError::bad_request(format!("parameter \"role\" is \"{other}\"; write any or active")));
            }
        };
        let closed = parameters.parse("closed", "a number up to 100")?.unwrap_or(0);
        if closed > CLOSED_MAX || (closed > 0 && parameters.text("device").is_none()) {
            return Err(HttpError::bad_request(format!(
                "parameter \"closed\" needs \"device\", and is at most {CLOSED_MAX}"
            )));
        }
        let limit: Option<NonZeroUsize> = parameters.parse("limit", "a number from 1")?;
        let windows_max = limit.map_or(windows_max, |limit| limit.get().min(windows_max));
        let newest = parameters.parse("newest", "a number up to 500")?;
        if newest.is_some_and(|newest| newest > NEWEST_MAX || cursor.is_some() || limit.is_some()) {
            return Err(HttpError::bad_request(format!(
                "parameter \"newest\" is at most {NEWEST_MAX}, and excludes \"cursor\" and \"limit\""
            )));
        }
        let after = parameters.text("after").map(read_position).transpose()?;
        if after.is_some() && newest.is_none() {
            return Err(HttpError::bad_request("parameter \"after\" needs \"newest\""));
        }
        let from = cursor.and_then(|(_, from)| from);
        Ok(Self {
            query: Query {
                kind,
                device: text("device"),
                metric: text("metric"),
                labels,
                newest,
                after,
                from,
                windows_max,
            },
            first: cursor.map_or(PartitionId(0), |(partition, _)| partition),
            partition,
            range_ms,
            max_age: max_age.map_or(MAX_AGE_DEFAULT, Timespan::get),
            only_active,
            closed,
        })
    }

    /// Whether a window overlaps the requested time range.
    pub(super) fn is_in_range(&self, start_ms: i64, end_ms: i64) -> bool {
        let (from_ms, to_ms) = self.range_ms;
        from_ms.is_none_or(|from_ms| end_ms > from_ms) && to_ms.is_none_or(|to_ms| start_ms < to_ms)
    }

    pub(super) fn query(&self, partition: PartitionId) -> Query {
        let from = if partition == self.first { self.query.from } else { None };
        Query { from, ..self.query.clone() }
    }
}

/// Encodes a pagination cursor as `{partition}-{state:x}-{series}`, or as `{partition}` for the start of a partition.
pub(super) fn write_cursor(partition: PartitionId, from: Option<Cursor>) -> String {
    from.map_or_else(|| partition.to_string(), |Cursor { state, series }| format!("{partition}-{state:x}-{series}"))
}

fn read_label(text: &str) -> Result<(String, String), HttpError> {
    match text.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => Err(HttpError::bad_request(format!("parameter \"label\" is \"{text}\"; write NAME=VALUE"))),
    }
}

fn read_position(text: &str) -> Result<AlarmPosition, HttpError> {
    serde_json::from_str(text).map_err(|_| {
        HttpError::bad_request(format!("parameter \"after\" is \"{text}\"; write [raised_ms, device, metric] as JSON"))
    })
}

fn parse_cursor(text: &str) -> Option<(PartitionId, Option<Cursor>)> {
    let Some((partition, from)) = text.split_once('-') else { return Some((PartitionId(text.parse().ok()?), None)) };
    let (state, series) = from.split_once('-')?;
    let cursor = Cursor { state: u64::from_str_radix(state, 16).ok()?, series: series.parse().ok()? };
    Some((PartitionId(partition.parse().ok()?), Some(cursor)))
}

fn read_cursor(text: &str) -> Result<(PartitionId, Option<Cursor>), HttpError> {
    parse_cursor(text).ok_or_else(|| {
        HttpError::bad_request(format!("parameter \"cursor\" is \"{text}\"; pass the \"next\" of the previous page"))
    })
}
