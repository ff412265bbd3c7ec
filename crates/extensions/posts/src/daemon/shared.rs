//! A guard post's access to the scheduler state that all posts share. File writes run on a separate thread, so that a
//! slow disk does not stall the connection to the wrapper that runs a tick.

use crate::facts::{SchedulerFacts, WardenOrders};
use crate::layout;
use crate::scheduler::Scheduler;
use crate::settings::PostsConfig;
use crate::state::{BootDeadline, PostsState, StateRebuild};
use crate::store::{LoadedState, StateStore};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;

/// A tick must start within this time after the scheduler has reserved it.
const START_WINDOW: Duration = Duration::from_secs(5);

/// The posts' shared state, brought up to date in memory.
pub(super) struct RefreshedState {
    pub state: PostsState,
    /// Whether `state` differs from the saved file.
    pub is_unsaved: bool,
}

/// Reads and updates the state file that all guard posts share.
#[derive(Clone, Debug)]
pub(super) struct SharedStateAccess {
    store: StateStore,
    config: Arc<PostsConfig>,
    boot_id: String,
    /// The last seen holds and quarantines. Used if the state file is lost while the warden is down.
    last_seen_orders: Arc<Mutex<WardenOrders>>,
}

impl SharedStateAccess {
    pub fn new(paths: &Paths, config: Arc<PostsConfig>) -> io::Result<Self> {
        Ok(Self {
            store: StateStore::new(layout::state_dir(paths)),
            config,
            boot_id: clock::boot_id()?.to_string(),
            last_seen_orders: Arc::default(),
        })
    }

    /// The current moment, in the form that a [`BootDeadline`] is compared with.
    pub fn now(&self) -> BootDeadline {
        BootDeadline { boot: self.boot_id.clone(), nanos: clock::now().as_nanos() }
    }

    /// The time by which a tick that is reserved now must have started.
    pub(crate) fn start_deadline(&self) -> BootDeadline {
        BootDeadline { boot: self.boot_id.clone(), nanos: (clock::now() + START_WINDOW).as_nanos() }
    }

    /// Loads the guard posts' shared state and applies [`Scheduler::refresh`], without saving the result.
    pub fn read(&self, facts: &SchedulerFacts) -> io::Result<RefreshedState> {
        let loaded = self.store.load()?;
        let stored = if let LoadedState::Intact(state) = &loaded { Some(PostsState::clone(state)) } else { None };
        let state = self.refreshed_state(loaded, facts);
        let is_unsaved = stored.as_ref() != Some(&state);
        Ok(RefreshedState { state, is_unsaved })
    }

    /// Applies `change` to the state file that the guard posts share, atomically. If another guard post writes at the
    /// same time, the update is retried, so `change` may run more than once.
    pub async fn update<T: Send + 'static>(
        &self,
        facts: &SchedulerFacts,
        change: impl Fn(Scheduler<'_>, &mut PostsState) -> T + Send + 'static,
    ) -> io::Result<(PostsState, T)> {
        let this = self.clone();
        let mut facts = facts.clone();
        let update = move || {
            this.store.update(|loaded| {
                if let LoadedState::Lost(why) = &loaded {
                    let file = this.store.state_file();
                    tracing::warn!(file = %file.display(), why, "the posts' state is damaged; falling back to home assignments");
                }
                facts.now_ms = clock::unix_ms();
                let mut state = this.refreshed_state(loaded, &facts);
                let result = change(Scheduler { plan: &this.config.plan, facts: &facts }, &mut state);
                (state, result)
            })
        };
        tokio::task::spawn_blocking(update).await.map_err(io::Error::other)?
    }

    /// Brings the loaded state up to date with `facts`. A lost state is replaced by an empty one that is marked for a
    /// rebuild and keeps the last seen holds and quarantines.
    fn refreshed_state(&self, loaded: LoadedState, facts: &SchedulerFacts) -> PostsState {
        let mut orders = self.last_seen_orders.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = match loaded {
            LoadedState::Intact(state) => *state,
            LoadedState::Lost(_) => {
                let unasked = self.config.catalogue.members.iter().map(|member| member.name.clone()).collect();
                PostsState {
                    rebuild: Some(StateRebuild { ask_after: self.start_deadline(), unasked }),
                    orders: orders.clone(),
                    ..PostsState::default()
                }
            }
        };

        Scheduler { plan: &self.config.plan, facts }.refresh(&mut state, getrandom::u64().unwrap_or(facts.now_ms));
        orders.clone_from(&state.orders);
        state
    }
}
