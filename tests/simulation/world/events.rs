//! Applies faults, accidents and the operators' actions to the world.

use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster_core::operation::OperationKind;
use hotspare_kafka::TopicNames;
use hotspare_os::simulation::faults::Fault;
use hotspare_os::simulation::{Crash, HostId};

use super::{Seen, World};
use crate::operators::{self, Deed};
use crate::request_faults::RequestFault;
use crate::storm::Event;
use crate::{device_table, failpoints, kafka};

impl World {
    pub(super) fn happen(&mut self, event: Event) {
        match event {
            Event::Fault(fault) => self.befall(fault),
            Event::Deed(deed) => self.perform(deed),
            Event::RequestFault(fault) => self.set_request_fault(fault),
            Event::Replication(partition, fault) => {
                self.simulation.note(&format!("{partition} {fault:?}"));
                tracing::info!(partition, ?fault);
                let (topic, number) = self.producers.inputs.of(partition);
                // The partition may not have been added yet.
                let _missing = self.kafka.lock().set_replication_fault(topic, number, fault);
            }
            Event::Accident(accident) => {
                self.simulation.note(&format!("{accident:?}"));
                tracing::info!(?accident);
                accident.apply(&mut self.kafka.lock(), &self.configs[0].topic_names());
                self.checks.reread_changelog();
            }
        }
    }

    pub(super) fn set_request_fault(&mut self, fault: Option<RequestFault>) {
        self.simulation.note(&format!("{fault:?}"));
        tracing::info!(?fault);
        self.checks.outage = None;
        self.checks.observer.note_request_fault(fault.is_some());
        self.weather.lock().request_fault = fault;
    }

    pub(super) fn befall(&mut self, fault: Fault) {
        self.simulation.note(&format!("{fault:?}"));
        tracing::info!(?fault);
        self.checks.outage = match fault {
            Fault::Topic(_, true) | Fault::KafkaSilent(true) => Some((fault, self.simulation.now())),
            Fault::DeviceClock { .. } => self.checks.outage,
            _ => None,
        };
        self.checks.observer.note(fault);
        self.checks.outage_reports.note(fault);
        let weather = Arc::clone(&self.weather);
        let mut weather = weather.lock();
        match fault {
            Fault::Crash(host, how) => {
                let seen = self.nodes[host.0].lock().take();
                if let Some(seen) = &seen {
                    self.checks.counters(seen);
                    let now_ms = self.simulation.now().as_millis().try_into().expect("a short simulation");
                    self.checks.observer.note_kill(host, seen.cluster.incarnation(), now_ms);
                }
                let mut survivors = self.shape.hosts().filter_map(|host| self.seen(host)).map(|it| it.cluster.view());
                let has_leader =
                    survivors.any(|view| view.is_leader && hotspare_cluster_core::quorum::has_quorum(&view));
                self.checks.observer.forget_waits(has_leader);
                self.simulation.crash(host, how);
                // Killed simulated threads keep their files open, so release the lock as a real kernel would.
                let _missing = std::fs::remove_file(self.disk(host).join("lock"));
            }
            Fault::Start { host, .. } if self.simulation.is_running(host) => {}
            Fault::Start { host, without_disk } => {
                let disk = self.disk(host);
                if without_disk && disk.exists() {
                    std::fs::remove_dir_all(disk).expect("it is ours");
                }
                self.start(host);
            }
            Fault::Panic(host, polls) => self.simulation.panic_after(host, polls),
            Fault::Frozen(host, frozen) => self.simulation.set_frozen(host, frozen),
            Fault::Cut(cut, is_cut) => self.simulation.set_cut(cut, is_cut),
            Fault::SlowLink(link, latency) => self.simulation.set_latency(link, latency),
            Fault::StaleAddress(link, is_stale) => self.simulation.set_stale(link, is_stale),
            Fault::WrongAddress(host, leads_to) => self.simulation.set_wrong_address(host, leads_to),
            Fault::KafkaPath(host, fault) => drop(weather.paths.insert(host, fault)),
            Fault::Broker(number, fault) => drop(weather.brokers.insert(number, fault)),
            Fault::ServiceTime(time) => weather.service_time = time,
            Fault::Quota(pause) => weather.quota_pause = pause,
            Fault::Delay(most) => self.simulation.set_delay_max(most),
            Fault::Clock(host, offset_ms) => {
                if offset_ms < 0 {
                    self.slow_clocks.insert(host);
                } else {
                    self.slow_clocks.remove(&host);
                }
                self.simulation.set_wall_offset_ms(host, offset_ms);
            }
            Fault::SlowDisk(host, delay) => self.simulation.set_disk_delay(host, delay),
            Fault::KafkaTrouble(permille) => weather.trouble_permille = permille,
            Fault::KafkaSilent(is_silent) => {
                self.kafka.lock().set_available(!is_silent);
            }
            Fault::LateRequests(is_on) => self.kafka.lock().set_late_requests(is_on),
            Fault::InputHeld(is_open) => self.producers.hold_input(&mut self.kafka.lock(), is_open),
            Fault::DeviceClock { offset_ms, records } => {
                self.producers.send_strays(&mut self.kafka.lock(), offset_ms, records);
            }
            Fault::Topic(fault, is_on) => {
                let topics =
                    TopicNames { input: self.producers.inputs.of(0).0.to_owned(), ..self.configs[0].topic_names() };
                kafka::set_topic_fault(&mut self.kafka.lock(), &topics, fault, is_on);
            }
            // Transactional ids expire after an idle week, so never between a loss and its repair.
            Fault::IdsExpired if self.scenario.is_some() => {}
            Fault::IdsExpired => self.kafka.lock().expire_transactional_ids(),
            Fault::KafkaStall(host, true) => drop(weather.stalled.insert(host)),
            Fault::KafkaStall(host, false) => drop(weather.stalled.remove(&host)),
            Fault::KafkaCut(host, true) => drop(weather.cut_off.insert(host)),
            Fault::KafkaCut(host, false) => drop(weather.cut_off.remove(&host)),
        }
    }

    fn perform(&mut self, deed: Deed) {
        self.simulation.note(&format!("{deed:?}"));
        tracing::info!(?deed);
        self.checks.outage = None;
        match deed {
            Deed::Ask(host, kind) => self.ask(host, kind),
            Deed::Configure(host, number) => {
                let settings = match &self.producers.oracle {
                    Some(oracle) if self.tables.is_some() => oracle
                        .other_settings(number)
                        .map(|text| device_table::extend(text.parse().expect("JSON")).to_string()),
                    Some(oracle) => oracle.other_settings(number),
                    None => Some(operators::other_settings(self.configs[host.0].settings().settings_json(), number)),
                };
                if let Some(settings) = settings {
                    let settings = self
                        .producers
                        .inputs
                        .settings(settings.parse().expect("JSON"), self.simulation.now())
                        .to_string();
                    self.ask(host, OperationKind::Configure { settings, before: None });
                }
            }
            Deed::ChangeTable(host, number) => {
                if let Some((tables, node)) = self.tables.clone().zip(self.seen(host)) {
                    self.simulation.run_on(host, tables.change(node, number));
                }
            }
            Deed::Stop(host) => {
                if let Some(stop) = self.stops[host.0].take().filter(|_| self.simulation.is_running(host)) {
                    // The process may have exited already.
                    let _ = stop.send(());
                }
            }
            Deed::KillAt(point) => failpoints::kill_at(point),
            Deed::KillLeader => {
                let leads = |host: &HostId| self.seen(*host).is_some_and(|seen| seen.cluster.view().is_leader);
                if let Some(leader) = self.shape.hosts().find(leads) {
                    self.befall(Fault::Crash(leader, Crash::Process));
                    self.starts.push((self.simulation.now() + Duration::from_millis(700), leader));
                }
            }
        }
    }

    pub(super) fn ask(&self, host: HostId, kind: OperationKind) {
        let Some(Seen { cluster, .. }) = self.seen(host) else { return };
        self.simulation.run_on(host, async move {
            let answer = cluster.submit(operators::request(kind), Some(operators::token_hash())).await;
            tracing::info!(?answer, "answered");
        });
    }

    /// Adopts new input partitions, or retires a topic.
    pub(super) fn change_inputs(&self) {
        let changelog = self.configs[0].topics.changelog();
        let now = self.simulation.now();
        let next = |host| {
            Some((host, self.producers.inputs.next_operation(&self.seen(host)?, &self.kafka.lock(), changelog, now)?))
        };
        if let Some((host, kind)) = self.shape.hosts().find_map(next) {
            self.ask(host, kind);
        }
    }

    /// Ends pauses and drains, and rejoins removed nodes.
    pub(super) fn tidy(&self) {
        for host in self.shape.hosts() {
            let removed = self.seen(host).filter(|seen| seen.cluster.view().removed);
            if let Some(Seen { cluster, .. }) = removed {
                self.simulation.run_on(host, async move { drop(cluster.rejoin().await) });
            }
        }
        let known = self.shape.hosts().find_map(|host| Some((host, self.seen(host)?)));
        if let Some((host, seen)) = known {
            operators::tidy(&seen.cluster.view()).into_iter().for_each(|kind| self.ask(host, kind));
        }
    }
}
