//! Subscribes to units' D-Bus signals, and reads the units that the subjects depend on.

use super::super::bus::{self, Lost};
use super::Observer;
use std::collections::{BTreeMap, BTreeSet};
use zbus::fdo::DBusProxy;

/// The units whose D-Bus signals one connection receives.
pub(super) struct Subscriptions {
    bus: DBusProxy<'static>,
    /// Unit names by D-Bus object path.
    names: BTreeMap<String, String>,
}

impl Subscriptions {
    pub(super) fn new(bus: DBusProxy<'static>) -> Self {
        Self { bus, names: BTreeMap::new() }
    }

    async fn follow(&mut self, path: &str, unit: &str) -> Result<(), Lost> {
        let followed = self.names.len();
        if self.names.insert(path.to_owned(), unit.to_owned()).is_some() || followed > bus::MAX_FOLLOWED {
            return Ok(());
        }
        if followed == bus::MAX_FOLLOWED {
            return bus::follow_all_units(&self.bus).await;
        }
        bus::follow_unit(&self.bus, path).await
    }

    pub(super) fn name(&self, path: &str) -> Option<&str> {
        self.names.get(path).map(String::as_str)
    }
}

impl Observer {
    pub(super) async fn follow(&mut self, path: &str, unit: &str) -> Result<(), Lost> {
        self.inbox.setting_aside(self.subscriptions.follow(path, unit)).await?
    }

    /// Reads the related units, and then those that their dependencies lead to.
    pub(super) async fn fetch_related(&mut self) -> Result<(), Lost> {
        let mut read = BTreeSet::new();
        loop {
            let related = self.graph.related();
            let unread: Vec<_> = related.difference(&read).cloned().collect();
            if unread.is_empty() {
                self.graph.keep_only(&related);
                return Ok(());
            }

            for unit in unread {
                self.fetch_related_unit(&unit).await?;
                read.insert(unit);
            }
        }
    }

    async fn fetch_related_unit(&mut self, unit: &str) -> Result<(), Lost> {
        let path = bus::object_of(unit);
        self.follow(&path, unit).await?;
        match self.inbox.setting_aside(bus::properties(self.connection.clone(), path)).await? {
            Ok(facts) => self.graph.set(unit, facts),
            // One odd dependency must not blind the observer to every subject.
            Err(Lost::Call(error)) => tracing::debug!(unit, %error, "cannot read a related unit"),
            Err(lost) => return Err(lost),
        }
        Ok(())
    }

    /// Checks whether a stop that no known unit explains was caused by a conflicting unit. systemd lists a conflict only
    /// once it has loaded the other unit, and sends no D-Bus signal about that.
    pub(super) async fn look_for_new_rivals(&mut self) -> Result<(), Lost> {
        while let Some(unit) = self.graph.take_unexplained_stop() {
            let facts = self.attend(bus::properties(self.connection.clone(), bus::object_of(&unit))).await??;
            for rival in facts.links.conflicts {
                if !self.graph.knows_rival(&unit, &rival) {
                    self.fetch_related_unit(&rival).await?;
                    self.graph.add_rival(&unit, &rival);
                    self.form_all();
                }
            }
            self.look_for_finished_rival(&unit).await?;
        }
        Ok(())
    }

    /// Reading a unit loads it again, and so shows its conflicts.
    async fn look_for_finished_rival(&mut self, unit: &str) -> Result<(), Lost> {
        for suspect in self.graph.suspects(unit) {
            let facts = match self.attend(bus::properties(self.connection.clone(), bus::object_of(&suspect))).await? {
                Ok(facts) => facts,
                Err(Lost::Call(_)) => continue,
                Err(lost) => return Err(lost),
            };
            if self.graph.judge_suspect(unit, &suspect, &facts) {
                self.form_all();
                break;
            }
        }
        Ok(())
    }
}
