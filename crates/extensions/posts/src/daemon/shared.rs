//! A guard post's access to the scheduler state that all posts share. File writes run on a separate thread, so that a
//! slow disk does not stall the connection to the wrapper that runs a tick.

use crate::facts::{Facts, Orders};
use crate::layout;
use crate::scheduler::Scheduler;
use crate::settings::PostsConfig;
use crate::state::{Deadline, Rebuild, State};
use crate::store::{Loaded, Store};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;

/// A tick must start within this time after the scheduler has reserved it.
const START_WINDOW: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(super) struct Shared {
    store: Store,
    config: Arc<PostsConfig>,
    boot: String,
    /// The last seen holds and quarantines. Used if the state file is lost while the warden is down.
    orders: Arc<Mutex<Orders>>,
}

impl Shared {
    pub fn new(paths: &Paths, config: Arc<PostsConfig>) -> io::Result<Self> {
        Ok(Self {
            store: Store::new(layout::state_dir(paths)),
            config,
            boot: clock::boot_id()?.to_string(),
            orders: Arc::default(),
        })
    }

    pub fn now(&self) -> Deadline {
        Deadline { boot: self.boot.clone(), nanos: clock::now().as_nanos() }
    }

    pub fn start_deadline(&self) -> Deadline {
        Deadline { boot: self.boot.clone(), nanos: (clock::now() + START_WINDOW).as_nanos() }
    }

    /// Loads the guard posts' shared state and applies [`Scheduler::refresh`]. Returns the result, and whether it
    /// differs from the saved file.
    pub fn read(&self, facts: &Facts) -> io::Result<(State, bool)> {
        let loaded = self.store.load()?;
        let stored = if let Loaded::Intact(state) = &loaded { Some(State::clone(state)) } else { None };
        let state = self.refresh(loaded, facts);
        let is_unsaved = stored.as_ref() != Some(&state);
        Ok((state, is_unsaved))
    }

    /// Applies `change` to the state file that the guard posts share, atomically. If another guard post writes at the
    /// same time, the update is retried, so `change` may run more than once.
    pub async fn update<T: Send + 'static>(
        &self,
        facts: &Facts,
        change: impl Fn(Scheduler<'_>, &mut State) -> T + Send + 'static,
    ) -> io::Result<(State, T)> {
        let this = self.clone();
        let mut facts = facts.clone();
        let update = move || {
            this.store.update(|loaded| {
                if let Loaded::Lost(why) = &loaded {
                    let file = this.store.file();
                    tracing::warn!(file = %file.display(), why, "the posts' state is damaged; falling back to home assignments");
                }
                facts.now = clock::unix_ms();
                let mut state = this.refresh(loaded, &facts);
                let result = change(Scheduler { plan: &this.config.plan, facts: &facts }, &mut state);
                (state, result)
            })
        };
        tokio::task::spawn_blocking(update).await.map_err(io::Error::other)?
    }

    fn refresh(&self, loaded: Loaded, facts: &Facts) -> State {
        let mut orders = self.orders.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = match loaded {
            Loaded::Intact(state) => *state,
            Loaded::Lost(_) => {
                let unasked = self.config.catalogue.members.iter().map(|member| member.name.clone()).collect();
                State {
                    rebuild: Some(Rebuild { ask_after: self.start_deadline(), unasked }),
                    orders: orders.clone(),
                    ..State::default()
                }
            }
        };
        Scheduler { plan: &self.config.plan, facts }.refresh(&mut state, getrandom::u64().unwrap_or(facts.now));
        orders.clone_from(&state.orders);
        state
    }
}
