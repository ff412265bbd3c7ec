//! Asks containerd whether it has the pause image, which every pod needs to start.

use std::path::Path;
use tonic::Request;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;
use zeta_bft_host::files;

/// k3s writes this file in its data directory before it starts containerd. It can hold a registry's password.
const CONFIG: &str = "agent/etc/containerd/config.toml";
const MAX_CONFIG: u64 = 1024 * 1024;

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

/// The name of the pause image in containerd's configuration.
pub(super) fn name(data_dir: &Path) -> Option<String> {
    name_in(&files::read_text(&data_dir.join(CONFIG), MAX_CONFIG).ok()?)
}

fn name_in(config: &str) -> Option<String> {
    let config: toml::Table = config.parse().ok()?;
    let plugins = config.get("plugins")?;
    let since_version_3 = || plugins.get("io.containerd.cri.v1.images")?.get("pinned_images")?.get("sandbox");
    let before = || ["io.containerd.grpc.v1.cri", "cri"].iter().find_map(|cri| plugins.get(cri)?.get("sandbox_image"));

    since_version_3().or_else(before)?.as_str().map(str::to_owned)
}

/// Whether the CRI answers that it does not have the image.
pub(super) async fn is_missing(channel: &Channel, image: &str) -> bool {
    let ask = async |path: &'static str| {
        let request = Request::new(ImageStatusRequest { image: Some(ImageSpec { image: image.to_owned() }) });
        let codec = ProstCodec::<_, ImageStatusResponse>::default();

        let mut client = Grpc::new(channel.clone());
        client.ready().await.ok()?;
        let response = client.unary(request, PathAndQuery::from_static(path), codec).await.ok()?;
        Some(response.into_inner().image.is_none())
    };

    match ask("/runtime.v1.ImageService/ImageStatus").await {
        Some(is_missing) => is_missing,
        // containerd before 1.6.
        None => ask("/runtime.v1alpha2.ImageService/ImageStatus").await == Some(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_found_in_each_version_of_the_configuration() {
        for config in [
            "[plugins.cri]\nsandbox_image = 'pause:1'",
            "version = 2\n[plugins.\"io.containerd.grpc.v1.cri\"]\nsandbox_image = 'pause:1'",
            "version = 3\n[plugins.'io.containerd.cri.v1.images'.pinned_images]\nsandbox = 'pause:1'",
        ] {
            assert_eq!(name_in(config).as_deref(), Some("pause:1"), "{config}");
        }
        assert_eq!(name_in("version = 2"), None);
    }
}
