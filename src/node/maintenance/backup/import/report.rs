//! Tells the operator what an import will do, and what it loses or repeats.

use hotspare_device_table::TableTopic;
use hotspare_os::wall_clock_ms;
use hotspare_types::units::age;
use hotspare_types::{Offset, PartitionId, WallTime};

use super::{Copies, Planner, Stretch, devices};

impl Planner<'_> {
    pub(super) fn report_partition(
        &mut self,
        partition: PartitionId,
        entries: u64,
        offset: Offset,
        rest: Stretch,
        warning: Option<&str>,
    ) {
        let rest =
            rest.newest.map(|newest| format!("; {} records follow, up to {newest}", rest.records)).unwrap_or_default();
        let verdict = warning.map_or_else(
            || format!(", exactly after the last consumed record{rest}"),
            |text| format!("{rest}\n  warning: {text}"),
        );
        self.plan
            .lines
            .push(format!("partition {partition}: {entries} entries; the input resumes at offset {offset}{verdict}"));
    }

    pub(super) fn report(&mut self, table: &TableTopic) {
        let (now, exported_at) = (WallTime(wall_clock_ms()), self.findings.exported_at);
        let (cluster, folder) = (&self.manifest.cluster, self.findings.backup.display());
        let backup_age = age(now.ms_since(exported_at));
        let mut lines =
            vec![format!("backup \"{folder}\" of cluster \"{cluster}\", exported at {exported_at} ({backup_age} ago)")];
        lines.append(&mut self.plan.lines);
        if !self.config.devices.is_empty() {
            lines.extend(devices::describe(&self.plan.devices, table, exported_at, now));
        }
        let ends = self.newest_before_loss.iter();
        if let (Some((earliest, partition)), Some((newest, _)), Some(lost_at)) =
            (ends.clone().min(), ends.max(), self.options.lost_at)
        {
            lines.push(format!(
                "note: the mirrored input ends at {newest}, {} before the loss; partition {partition} ends first, at {earliest}. Later \
                 readings that the old site took are lost, unless they are sent again",
                age(lost_at.ms_since(*newest))
            ));
        }
        lines.extend(self.copies.map(|copies| self.report_copies(copies)));
        if self.plan.steps.iter().any(|step| step.origin.receipts.output.is_none()) {
            lines.push(format!(
                "note: if cluster \"{cluster}\" kept running after the export, the windows that it has published since are published again, to \"{}\"",
                self.config.topics.output()
            ));
        }
        lines.extend(self.report_alarms());
        self.plan.lines = lines;
    }

    fn report_copies(&mut self, Copies { records, oldest, newest, delay_ms, has_series }: Copies) -> String {
        let copies = format!("{records} records from {oldest} to {newest} are in the input twice");
        let keep_ms = self.config.settings().dedup_keep_ms();
        if keep_ms.is_some_and(|keep_ms| delay_ms < keep_ms.unsigned_abs()) {
            return format!("note: {copies}; input.dedup drops the copies");
        }
        if !has_series {
            return format!("note: {copies}, and count twice. They are single records, as producers repeat them");
        }
        let text = format!(
            "{copies}, as after the restart of a mirror. The windows of that period count them twice. Repair: use a mirror that \
             copies exactly once (docs/operate/losing-a-site.md). If producers repeat batches, make them idempotent, or set input.dedup"
        );
        format!("warning: {}", self.findings.counted_twice.insert(text))
    }

    fn report_alarms(&self) -> Vec<String> {
        let cluster = &self.manifest.cluster;
        let steps = || self.plan.steps.iter().filter(|step| !step.settings.is_retired());
        if self.config.settings().alarms().is_empty() || steps().all(|step| step.origin.receipts.alarms.is_some()) {
            return Vec::new();
        }
        let sources = || steps().map(|step| step.origin.imported_from.as_ref());
        let mut lines = vec![match self.options.lost_at {
            None if self.last_commits.is_empty() => format!(
                "note: alarms that \"{cluster}\" has reported since the export will page again. If it is lost, add --lost-at TIME"
            ),
            Some(lost_at) if self.last_commits.is_empty() => {
                format!("alarms: the input up to {lost_at} is history, so alarms that had ended by then page nobody")
            }
            _ => format!(
                "alarms: the input up to the last commit of \"{cluster}\" is history, so alarms that had ended by then page nobody"
            ),
        }];
        if !self.config.delivery.alertmanager.url.is_empty() {
            lines.push(if sources().all(|source| source.is_some_and(|source| source.is_lost)) {
                "alerts: the nodes will end those of the lost cluster, unless their alarms are still open".to_owned()
            } else {
                format!(
                    "note: the alerts of the old cluster keep firing. Once it has stopped for good and this one has caught up, run: \
                     hotspare alarms --resolve-cluster {cluster}"
                )
            });
        }
        lines
    }
}
