//! Tracks which wrappers the operator has suspended with `systemctl freeze`.

use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinSet;

#[derive(Default)]
pub(super) struct FrozenWrappers {
    names: BTreeSet<String>,
    /// Each query returns a wrapper's name and whether it is frozen, or `None` if systemd gave no answer.
    queries: JoinSet<Option<(String, bool)>>,
}

impl FrozenWrappers {
    pub fn contains(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// Runs `queries`, unless earlier ones are still running, and waits up to `limit` for the answers. The next call
    /// collects late answers, so that a freeze is noticed even if systemd is always slow.
    pub async fn update<Q>(&mut self, limit: Duration, queries: impl IntoIterator<Item = Q>)
    where
        Q: Future<Output = Option<(String, bool)>> + Send + 'static,
    {
        while let Some(answer) = self.queries.try_join_next() {
            self.record_answer(answer.ok().flatten());
        }
        if self.queries.is_empty() {
            self.queries = queries.into_iter().collect();
        }
        let collect = async {
            while let Some(answer) = self.queries.join_next().await {
                self.record_answer(answer.ok().flatten());
            }
        };
        let _ = tokio::time::timeout(limit, collect).await;
    }

    fn record_answer(&mut self, answer: Option<(String, bool)>) {
        let Some((name, is_frozen)) = answer else { return };
        if is_frozen {
            self.names.insert(name);
        } else {
            self.names.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_freeze_and_a_thaw_are_noticed_although_every_answer_is_late() {
        let mut wrappers = FrozenWrappers::default();
        let limit = Duration::from_millis(10);
        for is_frozen in [true, false] {
            let query = move || async move {
                tokio::time::sleep(limit * 10).await;
                Some(("otto".to_owned(), is_frozen))
            };
            for _ in 0..30 {
                wrappers.update(limit, [query()]).await;
            }
            assert_eq!(wrappers.contains("otto"), is_frozen);
        }
    }
}
