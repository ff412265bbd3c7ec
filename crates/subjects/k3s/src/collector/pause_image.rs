//! Asks containerd whether it has the pause image, which every pod needs to start.

use super::grpc;
use super::report::containerd::{ContainerdFacts, ContainerdState};
use crate::log::RunLog;
use std::path::Path;
use tonic::Request;
use tonic::transport::Channel;
use zeta_bft_host::files;

/// k3s writes this file in its data directory before it starts containerd. It can hold a registry's password.
const CONTAINERD_CONFIG_PATH: &str = "agent/etc/containerd/config.toml";
const MAX_CONFIG_BYTES: u64 = 1024 * 1024;

#[derive(prost::Message)]
struct ImageSpec {
    #[prost(string, tag = "1")]
    image: String,
}

#[derive(prost::Message)]
struct ImageStatusRequest {
    #[prost(message, optional, tag = "1")]
    image: Option<ImageSpec>,
}

#[derive(prost::Message)]
struct ImageStatusResponse {
    /// Absent if containerd does not have the image.
    #[prost(message, optional, tag = "1")]
    image: Option<()>,
}

/// Remembers that the missing image could not be pulled. A restart of k3s empties the log, but does not end the fault.
#[derive(Default)]
pub(super) struct PausePullWatch {
    has_pull_failed: bool,
}

impl PausePullWatch {
    /// Clears the missing pause image in `containerd` unless a pull of it has failed. A new node lacks the image until
    /// its first pod starts.
    pub(super) fn clear_unless_pull_failed(&mut self, containerd: &mut ContainerdFacts, log: &RunLog) {
        if containerd.state == ContainerdState::Ready {
            self.has_pull_failed =
                containerd.missing_pause_image.is_some() && (self.has_pull_failed || log.pause_pull_error().is_some());
        }
        if !self.has_pull_failed {
            containerd.missing_pause_image = None;
        }
    }
}

/// The name of the pause image in containerd's configuration.
pub(super) fn read_image_name(data_dir: &Path) -> Option<String> {
    parse_image_name(&files::read_text(&data_dir.join(CONTAINERD_CONFIG_PATH), MAX_CONFIG_BYTES).ok()?)
}

fn parse_image_name(config: &str) -> Option<String> {
    let config: toml::Table = config.parse().ok()?;
    let plugins = config.get("plugins")?;
    let since_version_3 = || plugins.get("io.containerd.cri.v1.images")?.get("pinned_images")?.get("sandbox");
    let before_version_3 =
        || ["io.containerd.grpc.v1.cri", "cri"].iter().find_map(|cri| plugins.get(cri)?.get("sandbox_image"));

    since_version_3().or_else(before_version_3)?.as_str().map(str::to_owned)
}

/// Whether the CRI answers that it does not have the image.
pub(super) async fn is_missing(channel: &Channel, image: &str) -> bool {
    let ask = async |path: &'static str| {
        let request = Request::new(ImageStatusRequest { image: Some(ImageSpec { image: image.to_owned() }) });
        let response: ImageStatusResponse = grpc::call_unary(channel, path, request).await.ok()?;
        Some(response.image.is_none())
    };

    match ask("/runtime.v1.ImageService/ImageStatus").await {
        Some(is_missing) => is_missing,
        // containerd before 1.6 has only the `v1alpha2` API.
        None => ask("/runtime.v1alpha2.ImageService/ImageStatus").await == Some(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_image_is_reported_from_a_failed_pull_until_it_is_back() {
        let line = r#"E0102 03:04:05.678901 1 log.go:32] "RunPodSandbox from runtime service failed" err="failed to get sandbox image""#;
        let failed = crate::diagnose::input::read_saved_log(line.as_bytes()).unwrap().runs.remove(0).log;
        let quiet = RunLog::default();
        let mut watch = PausePullWatch::default();

        for (step, state, is_missing, log, is_reported) in [
            ("no pod needs it yet", ContainerdState::Ready, true, &quiet, false),
            ("the pull fails", ContainerdState::Ready, true, &failed, true),
            ("k3s restarts", ContainerdState::Absent, false, &quiet, false),
            ("it has restarted", ContainerdState::Ready, true, &quiet, true),
            ("it is imported", ContainerdState::Ready, false, &failed, false),
            ("it is deleted again", ContainerdState::Ready, true, &quiet, false),
        ] {
            let missing_pause_image = is_missing.then(|| "pause:1".to_owned());
            let failing_for = std::time::Duration::ZERO;
            let mut runtime =
                ContainerdFacts { state, was_ready: true, failing_for, failure: None, missing_pause_image };

            watch.clear_unless_pull_failed(&mut runtime, log);
            assert_eq!(runtime.missing_pause_image.is_some(), is_reported, "{step}");
        }
    }

    #[test]
    fn the_name_is_found_in_each_version_of_the_configuration() {
        for config in [
            "[plugins.cri]\nsandbox_image = 'pause:1'",
            "version = 2\n[plugins.\"io.containerd.grpc.v1.cri\"]\nsandbox_image = 'pause:1'",
            "version = 3\n[plugins.'io.containerd.cri.v1.images'.pinned_images]\nsandbox = 'pause:1'",
        ] {
            assert_eq!(parse_image_name(config).as_deref(), Some("pause:1"), "{config}");
        }
        assert_eq!(parse_image_name("version = 2"), None);
    }
}
