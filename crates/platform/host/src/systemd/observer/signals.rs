//! Updates the known unit states from systemd's D-Bus signals.
//!
//! * The sender must be the unique name that owns `org.freedesktop.systemd1`, because any bus client can send any
//!   signal.
//! * systemd reports a change in two signals: first the unit's Service properties, then its Unit properties. The state
//!   is recomputed only after the second signal, so that it never mixes old and new values.

use super::super::bus;
use super::super::facts::Facts;
use super::super::filter::BUS;
use super::super::proxy::{SYSTEMD, UNIT};
use super::Observer;
use crate::systemd::bus::Lost;
use std::collections::BTreeMap;
use zbus::message::Type;
use zbus::{Message, Variant};

/// How many job results, of any unit, are kept for callers that ask after the job has finished.
const ENDED_JOBS: usize = 512;

impl Observer {
    /// Applies one message. Returns true if all units must be read again.
    pub(super) fn take(&mut self, message: &Message) -> Result<bool, Lost> {
        if message.message_type() != Type::Signal {
            return Ok(false);
        }

        let header = message.header();
        let sender = header.sender().map(|name| name.as_str()).unwrap_or_default();
        let member = header.member().map(|name| name.as_str()).unwrap_or_default();
        if sender == BUS && member == "NameOwnerChanged" {
            let body = message.body();
            let (name, _, _): (&str, &str, &str) = body.deserialize()?;
            return if name == SYSTEMD { Err(Lost::OwnerChanged) } else { Ok(false) };
        }
        if sender != self.owner {
            return Ok(false);
        }

        let path = header.path().map(|path| path.to_string());
        match member {
            "PropertiesChanged" => {
                if let Some(path) = path {
                    self.properties_changed(&path, message)?;
                }
            }
            "JobNew" => {
                let body = message.body();
                let (id, _, unit): (u32, zbus::ObjectPath<'_>, &str) = body.deserialize()?;
                self.ask_whether_stopping |= unit == bus::SHUTDOWN;
                self.graph.job_began(unit, id);
            }
            "JobRemoved" => {
                let body = message.body();
                let (id, job, unit, result): (u32, zbus::ObjectPath<'_>, &str, &str) = body.deserialize()?;
                self.ask_whether_stopping |= unit == bus::SHUTDOWN;
                self.job_removed(id, job.as_str(), unit, result);
            }
            "Reloading" => {
                let body = message.body();
                self.reloading = body.deserialize()?;
                self.form_all();
                return Ok(!self.reloading);
            }
            "UnitFilesChanged" => return Ok(true),
            _ => {}
        }

        Ok(false)
    }

    fn properties_changed(&mut self, path: &str, message: &Message) -> Result<(), Lost> {
        let body = message.body();
        let (interface, changed, _): (&str, BTreeMap<&str, Variant<'_>>, Vec<&str>) = body.deserialize()?;
        if let Some((subject, runs)) = self.rungs.get_mut(path) {
            if interface == UNIT {
                let mut facts = Facts::default();
                changed.iter().for_each(|(name, value)| facts.set(name, value));
                *runs = facts.is_busy();
                let subject = subject.clone();
                let of_subject = self.units.iter().find(|(_, watched)| watched.subject == subject);
                if let Some(path) = of_subject.map(|(path, _)| path.clone()) {
                    self.form(&path);
                }
            }
            return Ok(());
        }
        let Some(unit) = self.subscriptions.name(path) else { return Ok(()) };
        let is_complete = interface == UNIT;
        let affects_others = self.graph.apply_signal(unit, &changed, is_complete);
        if let Some(watched) = self.units.get_mut(path) {
            watched.signals += 1;
            watched.facts.apply_signal(&changed);
        }

        if affects_others {
            self.form_all();
        } else if is_complete {
            self.form(path);
        }
        Ok(())
    }

    fn job_removed(&mut self, id: u32, job: &str, unit: &str, result: &str) {
        if let Some(end) = self.graph.job_ended(unit, id, result) {
            self.units.values_mut().filter(|watched| watched.unit == unit).for_each(|watched| watched.job_ended(end));
            self.form_all();
        }

        let (asked, waiting) = std::mem::take(&mut self.waiting).into_iter().partition(|(wanted, _)| wanted == job);
        self.waiting = waiting;
        for (_, caller) in Vec::from_iter(asked) {
            // Ignore the error if the caller has stopped waiting.
            let _ = caller.send(result.to_owned());
        }
        self.ended_jobs.push_back((job.to_owned(), result.to_owned()));
        if self.ended_jobs.len() > ENDED_JOBS {
            self.ended_jobs.pop_front();
        }
    }
}
