//! A mock of one repository's issues, constructed from the documentation of GitHub's REST API, version 2022-11-28.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

pub const REPOSITORY: &str = "acme/pages";
pub const TOKEN: &str = "github_pat_constructed";
/// An app's token, which belongs to no user.
pub const APP_TOKEN: &str = "ghs_constructed";
const USER: &str = "acme-pager";
const BOT: &str = "acme-app[bot]";

#[derive(Clone, Debug, Default)]
pub struct Issue {
    pub title: String,
    pub body: Option<String>,
    pub comments: Vec<String>,
    pub is_closed: bool,
    pub is_pull_request: bool,
    pub is_locked: bool,
    pub author: String,
    /// When it was opened or closed.
    pub changed: Option<Timestamp>,
}

/// The answer to a client that has exceeded a rate limit.
#[derive(Clone, Debug)]
pub struct RateLimit {
    pub status: u16,
    /// Each ends with CR LF.
    pub headers: String,
}

#[derive(Default)]
pub struct Repository {
    /// An issue's number is its index plus one.
    pub issues: Vec<Issue>,
    /// Whether to hang up after the next issue is created, instead of answering.
    pub loses_next_creation: bool,
    /// For how long the list shows an issue as it was before it was opened or closed. Users report such a delay.
    pub listing_delay: Duration,
    pub rate_limit: Option<RateLimit>,
    pub requests: usize,
}

struct Request {
    method: String,
    path: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body: Value,
}

pub struct GitHub {
    pub url: String,
    repository: Arc<Mutex<Repository>>,
}

impl GitHub {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let github = Self { url: format!("http://{}", listener.local_addr().unwrap()), repository: Arc::default() };

        let repository = Arc::clone(&github.repository);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A node that is stopped may hang up.
                let _ = serve(&stream, &repository);
            }
        });
        github
    }

    pub fn repository(&self) -> MutexGuard<'_, Repository> {
        self.repository.lock().unwrap()
    }

    pub fn issues(&self) -> Vec<Issue> {
        self.repository().issues.clone()
    }
}

fn serve(mut stream: &TcpStream, repository: &Mutex<Repository>) -> io::Result<()> {
    let request = read_request(stream)?;
    let mut repository = repository.lock().unwrap();
    let count = repository.issues.len();
    let (status, body) = repository.answer(&request);
    if repository.issues.len() > count && std::mem::take(&mut repository.loses_next_creation) {
        return Ok(());
    }

    let body = body.to_string();
    let headers = repository.rate_limit.as_ref().map_or("", |limit| &limit.headers);
    write!(stream, "HTTP/1.1 {status} X\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
}

fn read_request(stream: &TcpStream) -> io::Result<Request> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head)? > 2 {}

    let mut words = head.split(' ');
    let method = words.next().unwrap_or_default().to_owned();
    let target = words.next().unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let pair = |(name, value): (&str, &str)| (name.to_lowercase(), value.to_owned());
    let query = query.split('&').filter_map(|part| part.split_once('=')).map(pair).collect();
    let headers: BTreeMap<_, _> = head.lines().filter_map(|line| line.split_once(": ")).map(pair).collect();

    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body)?;
    Ok(Request {
        method,
        path: path.to_owned(),
        query,
        headers,
        body: serde_json::from_slice(&body).unwrap_or_default(),
    })
}

fn error(status: u16, message: &str) -> (u16, Value) {
    (status, json!({ "message": message }))
}

impl Repository {
    fn answer(&mut self, request: &Request) -> (u16, Value) {
        self.requests += 1;
        if !request.headers.contains_key("user-agent") {
            return error(403, "Request forbidden by administrative rules");
        }
        let author = match request.headers.get("authorization").and_then(|value| value.strip_prefix("Bearer ")) {
            Some(TOKEN) => USER,
            Some(APP_TOKEN) => BOT,
            _ => return error(401, "Bad credentials"),
        };
        if let Some(limit) = &self.rate_limit {
            return error(limit.status, "You have exceeded a rate limit");
        }

        match request.path.as_str() {
            "/user" if author == BOT => error(403, "Resource not accessible by integration"),
            "/user" => (200, json!({ "login": author })),
            _ => self.answer_about_issues(request, author),
        }
    }

    fn answer_about_issues(&mut self, request: &Request, author: &str) -> (u16, Value) {
        let Some(rest) = request.path.strip_prefix(&format!("/repos/{REPOSITORY}/issues")) else {
            return error(404, "Not Found");
        };

        let text = |field: &str| request.body[field].as_str().map(str::to_owned);
        let parts: Vec<_> = rest.split('/').skip(1).collect();
        let index = parts.first().and_then(|number| number.parse::<usize>().ok()?.checked_sub(1));
        match (request.method.as_str(), &parts[..], index.filter(|index| *index < self.issues.len())) {
            ("GET", [], _) => (200, self.list(&request.query)),
            ("GET", [_], Some(index)) => (200, self.show(index)),
            ("POST", [], _) => {
                let Some(title) = text("title") else { return error(422, "Validation Failed") };
                let changed = Some(clock::now());
                self.issues.push(Issue {
                    title,
                    body: text("body"),
                    author: author.into(),
                    changed,
                    ..Issue::default()
                });
                (201, self.show(self.issues.len() - 1))
            }
            ("POST", [_, "comments"], Some(index)) if self.issues[index].is_locked => {
                error(403, "Unable to create comment because issue is locked.")
            }
            ("POST", [_, "comments"], Some(index)) => {
                let Some(body) = text("body") else { return error(422, "Validation Failed") };
                self.issues[index].comments.push(body);
                (201, request.body.clone())
            }
            ("PATCH", [_], Some(index)) => {
                self.issues[index].is_closed = request.body["state"] == "closed";
                self.issues[index].changed = Some(clock::now());
                (200, self.show(index))
            }
            _ => error(404, "Not Found"),
        }
    }

    /// One page of issues and pull requests, newest first.
    fn list(&self, query: &BTreeMap<String, String>) -> Value {
        let number = |name: &str, default: usize| query.get(name).map_or(default, |value| value.parse().unwrap());
        let per_page = number("per_page", 30).min(100);
        let state = query.get("state").map_or("open", String::as_str);

        let all = (0..self.issues.len()).rev().filter_map(|index| self.show_in_list(index));
        let all = all.filter(|issue| query.get("creator").is_none_or(|creator| issue["user"]["login"] == **creator));
        let wanted = all.filter(|issue| state == "all" || issue["state"] == state);
        wanted.skip((number("page", 1) - 1) * per_page).take(per_page).collect()
    }

    fn show_in_list(&self, index: usize) -> Option<Value> {
        let issue = &self.issues[index];
        let mut shown = self.show(index);
        if issue.changed.is_none_or(|changed| clock::now().saturating_since(changed) >= self.listing_delay) {
            return Some(shown);
        }

        shown["state"] = json!("open");
        issue.is_closed.then_some(shown)
    }

    fn show(&self, index: usize) -> Value {
        let issue = &self.issues[index];
        let state = if issue.is_closed { "closed" } else { "open" };
        let mut shown = json!({ "number": index + 1, "title": issue.title, "body": issue.body, "state": state });
        shown["locked"] = json!(issue.is_locked);
        shown["user"] = json!({ "login": issue.author, "type": if issue.author == BOT { "Bot" } else { "User" } });
        if issue.is_pull_request {
            shown["pull_request"] = json!({});
        }
        shown
    }
}
