//! Updates the known unit states from systemd's D-Bus signals.
//!
//! * The sender must be the unique name that owns `org.freedesktop.systemd1`, because any bus client can send any
//!   signal.
//! * systemd reports a change in two signals: first the unit's Service properties, then its Unit properties. The state
//!   is recomputed only after the second signal, so that it never mixes old and new values.

use super::super::bus;
use super::super::facts::UnitProperties;
use super::super::filter::BUS_DAEMON;
use super::super::proxy::{SYSTEMD, UNIT};
use super::UnitObserver;
use crate::systemd::bus::BusError;
use std::collections::BTreeMap;
use zbus::message::Type;
use zbus::{Message, Variant};

/// How many job results, of any unit, are kept for callers that ask after the job has finished.
const MAX_ENDED_JOBS: usize = 512;

impl UnitObserver {
    /// Applies one message. Returns true if all units must be read again.
    pub(super) fn apply_message(&mut self, message: &Message) -> Result<bool, BusError> {
        if message.message_type() != Type::Signal {
            return Ok(false);
        }

        let header = message.header();
        let sender = header.sender().map(|name| name.as_str()).unwrap_or_default();
        let member = header.member().map(|name| name.as_str()).unwrap_or_default();
        if sender == BUS_DAEMON && member == "NameOwnerChanged" {
            let body = message.body();
            let (name, _, _): (&str, &str, &str) = body.deserialize()?;
            return if name == SYSTEMD { Err(BusError::OwnerChanged) } else { Ok(false) };
        }
        if sender != self.systemd_bus_name {
            return Ok(false);
        }

        let path = header.path().map(|path| path.to_string());
        match member {
            "PropertiesChanged" => {
                if let Some(path) = path {
                    self.on_properties_changed(&path, message)?;
                }
            }
            "JobNew" => {
                let body = message.body();
                let (id, _, unit): (u32, zbus::ObjectPath<'_>, &str) = body.deserialize()?;
                self.must_check_shutdown |= unit == bus::SHUTDOWN_TARGET;
                self.graph.apply_job_new(unit, id);
            }
            "JobRemoved" => {
                let body = message.body();
                let (id, job, unit, result): (u32, zbus::ObjectPath<'_>, &str, &str) = body.deserialize()?;
                self.must_check_shutdown |= unit == bus::SHUTDOWN_TARGET;
                self.on_job_removed(id, job.as_str(), unit, result);
            }
            "Reloading" => {
                let body = message.body();
                self.reloading = body.deserialize()?;
                self.recompute_all_states();
                return Ok(!self.reloading);
            }
            "UnitFilesChanged" => return Ok(true),
            _ => {}
        }

        Ok(false)
    }

    /// Applies a `PropertiesChanged` signal. For a repair step's unit, it only notes whether the step runs. For any
    /// other unit, it updates the cached properties. Then it recomputes the states that the change can affect.
    fn on_properties_changed(&mut self, path: &str, message: &Message) -> Result<(), BusError> {
        let body = message.body();
        let (interface, changed, _): (&str, BTreeMap<&str, Variant<'_>>, Vec<&str>) = body.deserialize()?;
        if let Some((subject, is_running)) = self.repair_step_units.get_mut(path) {
            if interface == UNIT {
                let mut properties = UnitProperties::default();
                changed.iter().for_each(|(name, value)| properties.set_property(name, value));
                *is_running = properties.is_busy();
                let subject = subject.clone();
                let subject_unit = self.units.iter().find(|(_, watched)| watched.subject == subject);
                if let Some(path) = subject_unit.map(|(path, _)| path.clone()) {
                    self.recompute_state(&path);
                }
            }
            return Ok(());
        }

        let Some(unit) = self.subscriptions.unit_name(path) else { return Ok(()) };
        let is_complete = interface == UNIT;
        let affects_others = self.graph.apply_signal(unit, &changed, is_complete);
        if let Some(watched) = self.units.get_mut(path) {
            watched.signal_count += 1;
            watched.properties.apply_signal(&changed);
        }

        if affects_others {
            self.recompute_all_states();
        } else if is_complete {
            self.recompute_state(path);
        }
        Ok(())
    }

    /// Applies a `JobRemoved` signal to the unit, sends the result to the callers that wait for the job, and keeps it
    /// for those that ask later.
    fn on_job_removed(&mut self, job_id: u32, job_path: &str, unit: &str, result: &str) {
        if let Some(end) = self.graph.apply_job_removed(unit, job_id, result) {
            self.units
                .values_mut()
                .filter(|watched| watched.unit == unit)
                .for_each(|watched| watched.remember_job_end(end));
            self.recompute_all_states();
        }

        for (_, caller) in self.job_waiters.extract_if(.., |(awaited_job, _)| awaited_job.as_str() == job_path) {
            // Ignore the error if the caller has stopped waiting.
            let _ = caller.send(result.to_owned());
        }

        self.ended_jobs.push_back((job_path.to_owned(), result.to_owned()));
        if self.ended_jobs.len() > MAX_ENDED_JOBS {
            self.ended_jobs.pop_front();
        }
    }
}
