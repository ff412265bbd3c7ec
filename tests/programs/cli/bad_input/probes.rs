//! Tests the longest replies to a real agent's probes. A stub service manager reports that the units run.

use super::{NODE, TestDir, assert_contains, text, until};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::process::{Child, Stdio};
use zeta_bft_backend::process::protocol::UpRequest;

struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a server whose reply has `bytes` bytes and ends in `PONG`, and returns a probe of it with the longest request.
fn tcp_probe(bytes: usize) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let reply = "x".repeat(bytes - 4) + "PONG";
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read_exact(&mut [0; 1024]).and_then(|()| stream.write_all(reply.as_bytes()));
        }
    });
    format!("tcp = '{address}', send = '{}', expect = 'PONG'", "x".repeat(1024))
}

/// Answers as the service manager: all subjects run, and every caller is otto's agent.
fn report_running(directory: &TestDir, agent_pid: u32) {
    let boot = zeta_bft_host::clock::boot_id().unwrap().to_string();
    let owner = json!({ "subject": "otto/agent", "main_pid": agent_pid, "invocation": boot });
    let unit = move |subject: &str| {
        json!({
            "subject": subject, "boot": boot, "invocation": boot, "activity": "active", "main_pid": agent_pid,
            "exit": "none", "job_pending": false, "stop_requested": false, "active_since_ns": 1, "restarts": 0,
        })
    };

    let socket = directory.paths.pid1_socket();
    std::fs::create_dir_all(socket.parent().unwrap()).unwrap();
    let listener = UnixListener::bind(socket).unwrap();
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let Some(Ok(request)) = BufReader::new(&stream).lines().next() else { continue };
            let answer = match serde_json::from_str(&request) {
                Ok(UpRequest::Watch) => json!({ "units": (["otto/agent", "fits", "over", "loud"].map(&unit)) }),
                Ok(UpRequest::Read { subject }) => json!({ "unit": unit(&subject) }),
                Ok(UpRequest::UnitOf { .. }) => json!({ "owner": owner }),
                _ => continue,
            };
            let _ = writeln!(stream, "{answer}");
            open.push(stream);
        }
    });
}

#[test]
fn a_probe_searches_4_kib_of_a_reply_and_explain_shows_300_masked_characters_of_its_output() {
    let directory = TestDir::ready();
    let script = directory.dir.path().join("probe");
    std::fs::write(&script, format!("seq 100000; echo session=swordfish {}; exit 1", "🔥".repeat(1000))).unwrap();
    let exec = format!("exec = ['/bin/sh', '{}']", script.display());

    let subjects = [("fits", tcp_probe(4096)), ("over", tcp_probe(4097)), ("loud", exec)].map(|(name, target)| {
        format!("[subjects.{name}]\nkind = 'unit'\nunit = '{name}.service'\nprobe = {{ {target}, grace = '0s' }}\n")
    });
    std::fs::write(directory.paths.node_toml(), NODE.to_owned() + &subjects.concat()).unwrap();

    let start = |words: &[&str]| Daemon(directory.command(words).stderr(Stdio::null()).spawn().unwrap());
    let agent = start(&["agent", "--persona", "otto"]);
    report_running(&directory, agent.0.id());
    let _warden = start(&["warden"]);

    let result = |subject: &str| {
        let mut explained = Value::Null;
        until(&format!("{subject} is probed"), || {
            explained =
                serde_json::from_slice(&directory.run(&["explain", subject, "--json"]).stdout).unwrap_or_default();
            explained["looks"][0].is_object()
        });
        explained["looks"][0].take()
    };
    assert_eq!(result("fits")["row"], "passing");

    for (subject, part) in [("over", r#"expected "PONG", got "xxx"#), ("loud", " / session=[masked] ")] {
        let seen = result(subject)["seen"].as_str().unwrap().to_owned();
        assert_eq!(seen.chars().count(), 300, "{seen}");
        assert_contains(&seen, &[part]);
    }
    assert_contains(&text(&directory.run(&["explain", "loud"])), &["session=[masked]"]);
}
