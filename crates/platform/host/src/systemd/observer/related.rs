//! Subscribes to units' D-Bus signals, and reads the units that the subjects depend on.

use super::super::bus::{self, BusError};
use super::UnitObserver;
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

    /// Subscribes to a unit's signals. Beyond [`bus::MAX_FOLLOWED`] units, one subscription covers all units.
    async fn subscribe(&mut self, path: &str, unit: &str) -> Result<(), BusError> {
        let followed = self.names.len();
        let was_followed = self.names.insert(path.to_owned(), unit.to_owned()).is_some();
        if was_followed || followed > bus::MAX_FOLLOWED {
            return Ok(());
        }
        if followed == bus::MAX_FOLLOWED {
            return bus::subscribe_to_all_units(&self.bus).await;
        }
        bus::subscribe_to_unit(&self.bus, path).await
    }

    pub(super) fn unit_name(&self, path: &str) -> Option<&str> {
        self.names.get(path).map(String::as_str)
    }
}

impl UnitObserver {
    /// Subscribes to a unit's D-Bus signals. Signals that arrive meanwhile are kept for later.
    pub(super) async fn subscribe_to_unit(&mut self, path: &str, unit: &str) -> Result<(), BusError> {
        self.inbox.await_deferring_signals(self.subscriptions.subscribe(path, unit)).await?
    }

    /// Reads the units that are related to the subjects, and repeats that until their dependencies lead to no new unit.
    /// Then drops the units that are no longer related.
    pub(super) async fn read_related_units(&mut self) -> Result<(), BusError> {
        let mut read = BTreeSet::new();
        loop {
            let related = self.graph.related_units();
            let unread: Vec<_> = related.difference(&read).cloned().collect();
            if unread.is_empty() {
                self.graph.retain_related(&related);
                return Ok(());
            }

            for unit in unread {
                self.read_related_unit(&unit).await?;
                read.insert(unit);
            }
        }
    }

    /// Subscribes to a unit that is not a subject, and stores its properties in the graph.
    async fn read_related_unit(&mut self, unit: &str) -> Result<(), BusError> {
        let path = bus::unit_object_path(unit);
        self.subscribe_to_unit(&path, unit).await?;
        match self.inbox.await_deferring_signals(bus::read_properties(self.connection.clone(), path)).await? {
            Ok(properties) => self.graph.set_properties(unit, properties),
            // One unreadable dependency must not make every subject's state unknown.
            Err(BusError::Call(error)) => tracing::debug!(unit, %error, "cannot read a related unit"),
            Err(lost) => return Err(lost),
        }
        Ok(())
    }

    /// Checks whether a stop that no known unit explains was caused by a conflicting unit. systemd lists a conflict
    /// only once it has loaded the other unit, and sends no D-Bus signal about that.
    pub(super) async fn look_for_new_conflicts(&mut self) -> Result<(), BusError> {
        while let Some(unit) = self.graph.take_unexplained_stop() {
            let properties =
                self.await_reply(bus::read_properties(self.connection.clone(), bus::unit_object_path(&unit))).await??;
            for rival in properties.links.conflicts {
                if !self.graph.is_known_conflict(&unit, &rival) {
                    self.read_related_unit(&rival).await?;
                    self.graph.add_conflict(&unit, &rival);
                    self.recompute_all_states();
                }
            }
            self.look_for_finished_conflict(&unit).await?;
        }
        Ok(())
    }

    /// Checks whether a conflicting unit that has already finished caused the stop of `unit`. Reading a suspect makes
    /// systemd load it again, which shows its conflicts.
    async fn look_for_finished_conflict(&mut self, unit: &str) -> Result<(), BusError> {
        for suspect in self.graph.stop_suspects(unit) {
            let properties = match self
                .await_reply(bus::read_properties(self.connection.clone(), bus::unit_object_path(&suspect)))
                .await?
            {
                Ok(properties) => properties,
                Err(BusError::Call(_)) => continue,
                Err(lost) => return Err(lost),
            };
            if self.graph.try_blame_stop_on(unit, &suspect, &properties) {
                self.recompute_all_states();
                break;
            }
        }
        Ok(())
    }
}
