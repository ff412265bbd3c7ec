use super::*;
use crate::destination::Destination::Ntfy;
use zeta_bft_causes::Cause;
use zeta_bft_status::page_text::{PageField, PageText};

/// Queues a page at each of `seconds`. Returns the second and the size of each message to ntfy.
fn messages(seconds: &[u64]) -> Vec<(u64, usize)> {
    let mut queue = DeliveryQueue::default();
    let mut sent = Vec::new();
    let mut webhook_count = 0;

    for second in 0..600 {
        for (number, _) in seconds.iter().enumerate().filter(|(_, at)| **at == second) {
            queue.push(second * 1000, &page(&number.to_string()), &[Ntfy, Webhook]);
        }
        while let Some(notices) = queue.take_due(at(second)) {
            queue.record_attempt(at(second), &notices, Attempt { named: notices.len(), result: Ok(()) });
            match notices[0].destination {
                Ntfy => sent.push((second, notices.len())),
                _ => webhook_count += 1,
            }
        }
    }
    assert_eq!(webhook_count, seconds.len());
    sent
}

#[test]
fn more_than_three_pages_in_a_minute_are_joined_and_the_first_never_waits() {
    assert_eq!(messages(&[0; 3]), [(0, 1); 3]);
    assert_eq!(messages(&[0; 58]), [(0, 58)]);
    assert_eq!(messages(&[0, 1, 2, 3, 4, 20, 200]), [(0, 1), (1, 1), (2, 1), (32, 3), (200, 1)]);
    assert_eq!(messages(&[0, 25, 50, 75, 100]), [0, 25, 50, 75, 100].map(|second| (second, 1)));
}

#[test]
fn a_joined_message_names_every_subject_and_says_each_error_once() {
    let pages = [("a", "09:00:01"), ("b", "09:00:02"), ("c", "09:00:02"), ("d", "")].map(|(name, time)| {
        let error = if time.is_empty() { "bad port".into() } else { format!("2027-01-05 {time} no database") };
        let fields = vec![PageField::new("Error", zeta_bft_untrusted::safe_quote(&error))];
        let text = PageText { fields, ..format!("{name} is down").as_str().into() };
        let topic = Topic { cause: Cause::LadderSpent, subject: Some(name.into()), reason: None };
        (PageMessage { is_warning: name == "a", ..PageMessage::new(topic, text.clone(), 0) }.into_notice(0, Ntfy), text)
    });

    let (joined, _) = Notice::joined("n", &pages, |_, text| text.len() <= 4096).unwrap();
    let lines = [
        "n: 4 problems: a, b, c and 1 more",
        r#"a is down: "no database""#,
        "Likewise: b, c",
        r#"d is down: "bad port""#,
        "Next: zeta-bft status",
    ];
    assert_eq!((joined.text, joined.is_warning), (lines.join("\n"), false));
}

#[test]
fn pages_that_say_different_things_are_not_called_alike() {
    let headlines = [("a", "ended: a is down for 3 s"), ("b", "b is down for 3 s"), ("c", "c is down for 14 s")];
    let pages = headlines.map(|(name, headline)| {
        let topic = Topic { cause: Cause::LadderPage, subject: Some(name.into()), reason: None };
        (PageMessage::new(topic, headline.into(), 0).into_notice(0, Ntfy), headline.into())
    });

    let text = Notice::joined("n", &pages, |_, text| text.len() <= 4096).unwrap().0.text;
    assert!(text.contains("\nended: a is down for 3 s\nb is down for 3 s\nLikewise: c\n"), "{text}");
}
