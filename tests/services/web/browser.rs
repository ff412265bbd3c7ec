//! One tab of headless Chromium, driven through the DevTools protocol over a pipe.

use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use zeta_bft_host::clock;

const PATIENCE: Duration = Duration::from_secs(90);
/// The command that starts Chromium. Chromium reads commands from descriptor 3 and answers on descriptor 4. Name
/// resolution is disabled, so the browser reaches only loopback.
const START: &str = "exec chromium --headless --remote-debugging-pipe --disable-gpu --disable-quic --no-first-run \
                     --disable-background-networking --disable-component-update --disable-sync --no-proxy-server \
                     '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1' \"$@\" 3<&0 4>&1 </dev/null >&2";

pub struct Browser {
    process: Child,
    messages: mpsc::Receiver<Value>,
    session: Option<Value>,
    calls: u64,
    /// Uncaught exceptions and violations of the content security policy so far.
    pub errors: Vec<String>,
    profile: tempfile::TempDir,
}

impl Browser {
    pub fn open(url: &str) -> Self {
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", START, "sh"]).arg(format!("--user-data-dir={}", profile.path().display()));
        command.args(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
        let log = std::fs::File::create(profile.path().join("log")).unwrap();
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let (sender, messages) = mpsc::channel();
        let frames = BufReader::new(process.stdout.take().unwrap()).split(0).map_while(Result::ok);
        std::thread::spawn(move || {
            frames.map(|frame| serde_json::from_slice(&frame).unwrap()).try_for_each(|message| sender.send(message))
        });
        let mut browser = Self { process, messages, session: None, calls: 0, errors: Vec::new(), profile };
        let tab = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attached = browser.call("Target.attachToTarget", json!({ "targetId": tab["targetId"], "flatten": true }));
        browser.session = Some(attached["sessionId"].clone());
        browser.call("Log.enable", json!({}));
        browser.call("Runtime.enable", json!({}));
        browser.call("Emulation.setFocusEmulationEnabled", json!({ "enabled": true }));
        browser.emulate(1000, "light");
        browser.call("Page.navigate", json!({ "url": url }));
        browser
    }

    fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut request = json!({ "id": self.calls, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        self.process.stdin.as_mut().unwrap().write_all(format!("{request}\0").as_bytes()).unwrap();
        loop {
            let message = self.messages.recv_timeout(PATIENCE).unwrap_or_else(|error| {
                panic!("{method}: {error}\n{}", std::fs::read_to_string(self.profile.path().join("log")).unwrap())
            });
            if message["id"] == self.calls {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].clone();
            }
            if message["method"] == "Runtime.exceptionThrown" || message["params"]["entry"]["source"] == "security" {
                self.errors.push(message["params"].to_string());
            }
        }
    }

    /// Sets the window's width, and the colour scheme to `light` or `dark`.
    pub fn emulate(&mut self, width: u32, scheme: &str) {
        let metrics = json!({ "width": width, "height": 600, "deviceScaleFactor": 1, "mobile": width < 500 });
        self.call("Emulation.setDeviceMetricsOverride", metrics);
        let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.call("Emulation.setEmulatedMedia", features);
    }

    pub fn set_time_zone(&mut self, zone: &str) {
        self.call("Emulation.setTimezoneOverride", json!({ "timezoneId": zone }));
    }

    /// The text of each element that matches `selector`.
    pub fn texts(&mut self, selector: &str) -> Vec<String> {
        let texts = self.eval(&format!("[...document.querySelectorAll({selector:?})].map(e => e.innerText)"));
        serde_json::from_value(texts).unwrap()
    }

    pub fn remove_colour(&mut self) {
        self.call("Emulation.setEmulatedVisionDeficiency", json!({ "type": "achromatopsia" }));
    }

    pub fn hover(&mut self, selector: &str) {
        let mut event = self.centre(selector);
        event["type"] = "mouseMoved".into();
        self.call("Input.dispatchMouseEvent", event);
    }

    pub fn tap(&mut self, selector: &str) {
        let point = self.centre(selector);
        self.call("Input.dispatchTouchEvent", json!({ "type": "touchStart", "touchPoints": [point] }));
        self.call("Input.dispatchTouchEvent", json!({ "type": "touchEnd", "touchPoints": [] }));
    }

    /// Scrolls to the first element that matches `selector`, and returns the `x` and `y` of its centre.
    fn centre(&mut self, selector: &str) -> Value {
        let element = format!("document.querySelector({selector:?})");
        self.eval(&format!("{element}.scrollIntoView({{block: 'center'}})"));
        self.eval(&format!(
            "(r => ({{x: r.x + r.width / 2, y: r.y + r.height / 2}}))({element}.getBoundingClientRect())"
        ))
    }

    pub fn eval(&mut self, expression: &str) -> Value {
        let answer = self
            .call("Runtime.evaluate", json!({ "expression": expression, "returnByValue": true, "awaitPromise": true }));
        assert!(answer["exceptionDetails"].is_null(), "{expression}: {answer}");
        answer["result"]["value"].clone()
    }

    /// The text of the first element that matches `selector`, with white space collapsed. Empty if the element is
    /// missing or hidden.
    pub fn text(&mut self, selector: &str) -> String {
        let text =
            self.eval(&format!("(e => e?.checkVisibility() ? e.innerText : '')(document.querySelector({selector:?}))"));
        text.as_str().unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    pub fn await_text(&mut self, selector: &str, wanted: &str) {
        let deadline = clock::now() + PATIENCE;
        while !self.text(selector).contains(wanted) {
            assert!(
                clock::now() < deadline,
                "no {wanted:?} in {selector}: {}\n{:?}",
                self.text("body"),
                self.errors.clone()
            );
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    pub fn screenshot(&mut self, name: &str) {
        let clip =
            self.eval("({x: 0, y: 0, scale: 1, width: innerWidth, height: document.documentElement.scrollHeight})");
        let image = self.call("Page.captureScreenshot", json!({ "clip": clip, "captureBeyondViewport": true }));
        let png = data_encoding::BASE64.decode(image["data"].as_str().unwrap().as_bytes()).unwrap();
        let directory = testkit::scratch().join("status-page");
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join(format!("{name}.png")), png).unwrap();
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        testkit::process::kill(self.process.id(), rustix::process::Signal::TERM);
        let _ = self.process.wait();
    }
}
