use super::*;
use crate::destination::Destination;
use crate::pager::tests::released::recorded;
use testkit::whole::assert_whole;
use zeta_bft_core::fixture::policy;

const WORKS: WardenCheck = WardenCheck::Answers { since_crash: None };

fn silent() -> WardenCheck {
    WardenCheck::Silent { how: "it exited with status 203".to_owned() }
}

/// A watch with default timings and one check a minute.
struct Bench {
    dir: tempfile::TempDir,
    watch: WardenWatch,
    minute: u64,
    is_reachable: bool,
    /// Each delivered notice as `MINUTE STATUS`.
    sent: Vec<String>,
}

fn load(dir: &tempfile::TempDir) -> WardenWatch {
    let all = vec![Destination::Webhook];
    WardenWatch::load(
        &Paths::below(dir.path()),
        Arc::new(policy()),
        false,
        PageRoutes { resolving: all.clone(), all, ..PageRoutes::default() },
    )
}

impl Bench {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { watch: load(&dir), dir, minute: 0, is_reachable: true, sent: Vec::new() }
    }

    fn see(&mut self, minutes: u64, seen: &WardenCheck) -> &mut Self {
        for minute in self.minute..self.minute + minutes {
            let now = Timestamp::ZERO + Duration::from_mins(minute);
            self.watch.record_check(now, minute * 60_000, seen);
            self.watch.refresh_alertmanagers(now, minute * 60_000);

            while let Some(notice) = self.watch.queue.take_due(now) {
                let result = if self.is_reachable { Ok(()) } else { Err("refused".into()) };
                self.sent.extend(result.is_ok().then(|| format!("{minute} {}", notice.status())));
                self.watch.queue.record_attempt(now, minute * 60_000, &notice, result);
            }
            self.watch.save_if_changed();
        }
        self.minute += minutes;
        self
    }
}

#[test]
fn a_silent_warden_pages_at_the_third_check_then_ever_less_often_until_it_works() {
    let mut bench = Bench::new();
    assert_eq!(bench.watch.check_interval(), Duration::from_mins(1));

    let text = bench.see(1440, &silent()).watch.state.page.clone().unwrap().text.to_string();
    assert!(text.contains("otto") && !text.contains("/agent") && text.contains("status 203"), "{text}");
    assert_eq!(
        bench.see(5, &WORKS).sent,
        ["2 firing", "62 firing", "182 firing", "422 firing", "902 firing", "1382 firing", "1440 resolved"]
    );
    assert_eq!(bench.see(70, &silent()).sent[7..], ["1447 firing", "1507 firing"]);
}

#[test]
fn a_reboot_does_not_start_the_repeats_again() {
    let mut bench = Bench::new();
    bench.see(200, &silent());

    bench.watch = load(&bench.dir);
    assert_eq!(bench.watch.state.paged_at, None);
    assert_eq!(bench.see(300, &silent()).sent, ["2 firing", "62 firing", "182 firing", "422 firing"]);
}

#[test]
fn a_restart_a_single_crash_and_a_stop_send_nothing() {
    let crashed = |seconds| WardenCheck::Answers { since_crash: Some(Duration::from_secs(seconds)) };
    let mut bench = Bench::new();

    bench.see(2, &silent()).see(1, &WORKS).see(1, &crashed(5)).see(9, &crashed(65));
    bench.see(2, &silent()).see(99, &WardenCheck::Stopped).see(2, &silent());
    assert_eq!(bench.see(1, &WORKS).sent, [""; 0]);
}

#[test]
fn a_warden_that_answers_between_its_crashes_pages() {
    let young = WardenCheck::Answers { since_crash: Some(Duration::from_secs(20)) };
    assert_eq!(Bench::new().see(1, &young).see(1, &silent()).see(9, &young).sent, ["2 firing"]);
}

#[test]
fn an_undelivered_page_survives_a_stop_and_a_reboot_and_is_then_resolved() {
    let mut bench = Bench::new();
    bench.is_reachable = false;
    bench.see(5, &silent());

    bench.watch = load(&bench.dir);
    bench.is_reachable = true;
    assert_eq!(bench.see(90, &WardenCheck::Stopped).see(2, &WORKS).sent, ["5 firing", "95 resolved"]);
}

#[test]
fn a_released_open_page_is_read_whole() {
    let released = recorded("warden-down");
    let state: WardenWatchState = serde_json::from_str(&released).unwrap();
    assert_whole(&state, &released);

    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("warden-down.json"), &released).unwrap();
    let loaded = load(&dir).state;
    assert_eq!(loaded.page.unwrap().topic, warden_down_topic());
    assert!(!loaded.queue.is_empty() && loaded.queue == state.queue);
}

#[test]
fn a_released_open_page_keeps_its_labels_and_the_next_gets_todays() {
    let mut bench = Bench::new();
    std::fs::write(bench.dir.path().join("warden-down.json"), recorded("warden-down")).unwrap();
    bench.watch = load(&bench.dir);

    let state = &bench.see(5, &silent()).watch.state;
    assert!(state.paged_at.is_some() && !state.page.as_ref().unwrap().has_service_labels);
    assert!(bench.see(1, &WORKS).see(5, &silent()).watch.state.page.as_ref().unwrap().has_service_labels);
}

#[test]
fn alertmanager_hears_an_open_page_every_five_minutes_and_its_end_for_fifteen() {
    let all = vec![Destination::Alertmanager(0)];
    let routes = PageRoutes { resolving: all.clone(), all, ..PageRoutes::default() };
    let mut bench = Bench::new();

    bench.watch.set_routes(routes);

    // A stop of the warden leaves the page open.
    bench.see(10, &silent()).see(5, &WardenCheck::Stopped).see(20, &WORKS);

    let resolved = (15..=30).map(|minute| format!("{minute} resolved"));
    let firing = [2, 7, 12].map(|minute| format!("{minute} firing"));
    assert_eq!(bench.sent, Vec::from_iter(firing.into_iter().chain(resolved)));
    assert!(bench.watch.has_nothing_pending());
}
