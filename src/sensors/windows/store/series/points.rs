//! Keeps the pending points of a series in order of time, in chunks that are entries of their own.

use super::Series;
use super::definition::{Definition, lane};
use super::value::Value;
use crate::changelog::PendingPoint;
use crate::store::ids::Lane;
use crate::store::open_batch::OpenBatch;

const POINTS: Lane = Lane { kind: lane::POINTS, definition: 0 };

/// A larger chunk is split. A reading rewrites its chunk, so larger chunks cost changelog bytes, and smaller ones cost records.
const CHUNK_POINTS: usize = 8;

impl Series {
    /// Inserts a point. For its definitions, it replaces a point with the same time. Returns whether the last chunk was split.
    pub(crate) fn insert_point(&mut self, point: PendingPoint, open: &mut OpenBatch) -> bool {
        if let Some(trails) = self.trails() {
            trails.borrow_mut().iter_mut().for_each(|trail| trail.cut(point.time_ms));
        }
        let key_ms = self.last_until(POINTS, point.time_ms).unwrap_or_else(|| {
            let first = self.first(POINTS).and_then(|key_ms| self.remove((POINTS, key_ms), open));
            self.insert((POINTS, point.time_ms), first.unwrap_or(Value::Points(Vec::new())), open);
            point.time_ms
        });
        let is_last = self.last(POINTS) == Some(key_ms);
        let Some(Value::Points(chunk)) = self.get_mut((POINTS, key_ms), open) else { return false };
        release(chunk, point.definitions, |time_ms| time_ms == point.time_ms);
        let index = chunk.partition_point(|other| other.time_ms <= point.time_ms);
        chunk.insert(index, point);
        if chunk.len() <= CHUNK_POINTS {
            return false;
        }
        // Readings in order leave full chunks behind. Points of one time stay together.
        let wanted = if is_last && index + 1 == chunk.len() { index } else { chunk.len() / 2 };
        let cuts = (1..chunk.len()).filter(|cut| chunk[cut - 1].time_ms < chunk[*cut].time_ms);
        let Some(cut) = cuts.min_by_key(|cut| cut.abs_diff(wanted)) else { return false };
        let rest = chunk.split_off(cut);
        self.insert((POINTS, rest[0].time_ms), Value::Points(rest), open);
        is_last
    }

    /// The pending points of a definition at or after `from_ms`.
    pub(crate) fn points(&self, definition: Definition<'_>, from_ms: i64) -> impl Iterator<Item = PendingPoint> {
        let (key_ms, bit) = (self.last_until(POINTS, from_ms).unwrap_or(from_ms), definition.bit());
        self.range(POINTS, key_ms..=i64::MAX)
            .flat_map(|(_, value)| {
                (0..).map_while(
                    move |index: usize| {
                        if let Value::Points(chunk) = &*value { chunk.get(index).copied() } else { None }
                    },
                )
            })
            .filter(move |point| point.definitions & bit != 0 && point.time_ms >= from_ms)
    }

    /// A time after `oldest_ms` from which the definition has at least `count` pending points before `until_ms`.
    pub(crate) fn rewind(
        &self,
        definition: Definition<'_>,
        oldest_ms: i64,
        until_ms: i64,
        count: usize,
    ) -> Option<i64> {
        let (mut key_ms, mut found) = (until_ms, 0);
        while found < count {
            key_ms = self.last_until(POINTS, key_ms - 1).filter(|key_ms| *key_ms > oldest_ms)?;
            if let Value::Points(chunk) = &*self.get((POINTS, key_ms))? {
                found +=
                    chunk.iter().filter(|it| it.definitions & definition.bit() != 0 && it.time_ms < until_ms).count();
            }
        }
        Some(key_ms)
    }

    /// Records that a definition has folded its points from `from_ms` to `to_ms`, and removes those that no other one needs.
    pub(crate) fn release_points(
        &mut self,
        definition: Definition<'_>,
        from_ms: i64,
        to_ms: i64,
        open: &mut OpenBatch,
    ) {
        let mut next = self.last_until(POINTS, from_ms);
        while let Some(key_ms) = next.filter(|key_ms| *key_ms <= to_ms) {
            if let Some(Value::Points(chunk)) = self.get_mut((POINTS, key_ms), open) {
                release(chunk, definition.bit(), |time_ms| time_ms <= to_ms);
                if chunk.is_empty() {
                    self.remove((POINTS, key_ms), open);
                }
            }
            next = self.first_from(POINTS, key_ms + 1);
        }
    }
}

fn release(chunk: &mut Vec<PendingPoint>, definitions: u16, is_selected: impl Fn(i64) -> bool) {
    chunk.retain_mut(|point| {
        if is_selected(point.time_ms) {
            point.definitions &= !definitions;
        }
        point.definitions != 0
    });
}
