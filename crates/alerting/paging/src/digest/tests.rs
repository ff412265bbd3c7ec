use super::*;
use crate::settings::CommandSettings;
use crate::settings::DestinationAddress;
use Destination::{Alertmanager, Discord, Heartbeat, Ntfy, PagerDuty, Program, Slack, Telegram, Webhook};

fn berlin(time: &str) -> ZonedDateTime {
    let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    time.parse::<jiff::civil::DateTime>().unwrap().to_zoned_datetime(zone).unwrap()
}

fn settings(time: &str, destinations: &[Destination]) -> PageSettings {
    let addresses = destinations.iter().map(|to| (*to, DestinationAddress::Secret { line: 0, lines: 1 })).collect();
    PageSettings { addresses, digest_time: time.parse().ok(), ..PageSettings::default() }
}

/// Checks once a minute, with a restart before each check. Returns the attempts, which fail at `broken`.
fn run(
    state: &mut ScheduleState,
    page: &PageSettings,
    [from, until]: [&str; 2],
    broken: Option<Destination>,
) -> Vec<String> {
    let zone = berlin(from).time_zone().clone();
    let text = |ms| local_time(ms, &zone).strftime("%d %H:%M").to_string();

    let mut attempts = Vec::new();
    for now_ms in (unix_ms(&berlin(from))..unix_ms(&berlin(until))).step_by(60_000) {
        *state = serde_json::from_value(serde_json::to_value(&*state).unwrap()).unwrap();
        for Notice { destination, started_ms, .. } in state.take_due(&local_time(now_ms, &zone), page) {
            attempts.push(format!("{} {destination} since {}", text(now_ms), text(started_ms)));
            let result = if broken == Some(destination) { Err("refused".into()) } else { Ok(()) };
            state.record_result(now_ms, destination, &result);
        }
    }
    attempts
}

#[test]
fn one_digest_is_sent_each_day_from_the_next_occurrence_on() {
    let sent =
        run(&mut ScheduleState::default(), &settings("08:00", &[Ntfy]), ["2027-01-01T09:00", "2027-01-03T23:00"], None);
    assert_eq!(sent, ["02 08:00 ntfy since 01 08:00", "03 08:00 ntfy since 02 08:00"]);
}

#[test]
fn a_time_that_the_clocks_skip_or_repeat_gets_one_digest() {
    let page = settings("02:30", &[Ntfy]);
    let spring = run(&mut ScheduleState::default(), &page, ["2027-03-27T12:00", "2027-03-29T12:00"], None);
    assert_eq!(spring, ["28 03:30 ntfy since 27 02:30", "29 02:30 ntfy since 28 01:30"]);

    let autumn = run(&mut ScheduleState::default(), &page, ["2027-10-30T12:00", "2027-11-01T12:00"], None);
    assert_eq!(autumn, ["31 02:30 ntfy since 30 02:30", "01 02:30 ntfy since 31 02:30"]);
}

#[test]
fn the_digests_that_a_node_missed_become_one() {
    let page = settings("08:00", &[Ntfy]);
    let mut state = ScheduleState::default();
    run(&mut state, &page, ["2027-01-01T07:00", "2027-01-01T20:00"], None);

    let sent = run(&mut state, &page, ["2027-01-04T12:00", "2027-01-05T12:00"], None);
    assert_eq!(sent, ["04 12:00 ntfy since 01 08:00", "05 08:00 ntfy since 04 08:00"]);
}

#[test]
fn only_a_failing_destination_is_retried_and_not_for_ever() {
    let page = settings("08:00", &[Ntfy, Slack]);
    let sent = run(&mut ScheduleState::default(), &page, ["2027-01-02T07:00", "2027-01-03T07:00"], Some(Slack));

    let expected = ["08:00 ntfy", "08:00 slack", "08:01 slack", "08:11 slack", "09:11 slack", "13:11 slack"];
    assert_eq!(sent, expected.map(|attempt| format!("02 {attempt} since 01 08:00")));
}

#[test]
fn a_retry_waits_as_long_as_the_destination_asks() {
    let page = settings("08:00", &[Slack]);
    let mut state = ScheduleState { last_ms: Some(unix_ms(&berlin("2027-01-01T08:00"))), ..ScheduleState::default() };
    let now = berlin("2027-01-02T08:00");
    state.take_due(&now, &page);
    state.record_result(unix_ms(&now), Slack, &Err(crate::pager::tests::pause_for(300)));

    let sent = run(&mut state, &page, ["2027-01-02T08:00", "2027-01-02T09:00"], None);
    assert_eq!(sent, ["02 08:05 slack since 01 08:00"]);
}

#[test]
fn a_wrong_clock_neither_repeats_nor_ends_the_digests() {
    let page = settings("08:00", &[Ntfy]);
    let mut state = ScheduleState::default();
    run(&mut state, &page, ["2027-01-01T07:00", "2027-01-01T09:00"], None);
    for wrong in [["2020-01-01T00:00", "2020-01-01T00:05"], ["2027-01-01T07:50", "2027-01-01T10:00"]] {
        assert_eq!(run(&mut state, &page, wrong, None), [""; 0]);
    }

    run(&mut state, &page, ["2099-01-01T00:00", "2099-01-01T00:05"], None);
    let sent = run(&mut state, &page, ["2027-01-01T11:00", "2027-01-02T11:00"], None);
    assert_eq!(sent, ["02 08:00 ntfy since 01 08:00"]);
}

#[test]
fn without_a_time_or_a_destination_nothing_is_sent_or_stored() {
    for page in [settings("", &[Ntfy]), settings("08:00", &[Alertmanager(0), PagerDuty, Webhook, Heartbeat])] {
        let mut state = ScheduleState::default();
        assert_eq!(run(&mut state, &page, ["2027-01-01T07:00", "2027-01-02T09:00"], None), [""; 0]);
        assert_eq!(state, ScheduleState::default());
    }
}

#[test]
fn a_webhook_and_a_command_get_the_digest_only_if_asked() {
    let all: Vec<_> = Destination::all().filter(|to| *to != Program).collect();
    let command = Some(CommandSettings { argv: vec!["/bin/true".to_owned()], limit: Duration::ZERO });
    let page = PageSettings { command, ..settings("08:00", &all) };
    assert_eq!(page.digest_destinations(), [Ntfy, Slack, Discord, Telegram]);

    let page = PageSettings { sends_digest_to_webhook: true, sends_digest_to_command: true, ..page };
    assert_eq!(page.digest_destinations(), [Webhook, Ntfy, Slack, Discord, Telegram, Program]);
}

/// Release 0.8.0 wrote the file; see `tests/fixtures/released/README.md`.
#[test]
fn a_released_schedule_retries_its_undelivered_digest() {
    let released = include_str!("../../../../../tests/fixtures/released/0.8.0/files/digest.json");
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("digest.json"), released).unwrap();

    let state = DigestSchedule::load(&Paths::below(dir.path())).state;
    testkit::whole::assert_whole(&state, released);
    assert_eq!(state.undelivered[&Program].made, 1);
}
