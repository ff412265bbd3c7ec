use super::*;
use proptest::prelude::*;

const UNIT: &str = "/etc/systemd/system/k3s.service";
const CONFIG: &str = "/etc/rancher/k3s/config.yaml";

fn try_node(exec_start: &str, files: &[(&str, &str)]) -> Result<K3sSetup, DiscoveryError> {
    let dir = tempfile::tempdir().unwrap();
    let unit =
        format!("[Service]\nEnvironmentFile=-/etc/default/%N\nExecStartPre=-/bin/k3s agent\nExecStart={exec_start}\n");
    for (path, text) in [(UNIT, &*unit), ("/proc/sys/kernel/hostname", "Node-1\n")].iter().chain(files) {
        let path = FileSystemRoot(dir.path()).join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    discover(dir.path(), "k3s.service")
}

fn node(exec_start: &str, files: &[(&str, &str)]) -> K3sSetup {
    try_node(exec_start, files).unwrap()
}

#[test]
fn a_default_k3s_installation_gets_the_default_probe_targets() {
    for (command, role) in
        [("/usr/local/bin/k3s server", NodeRole::Server), ("/usr/local/bin/k3s agent", NodeRole::Agent)]
    {
        let setup = node(command, &[]);
        let config = K3sConfig::new(role);
        assert_eq!(
            setup.probe_settings(&config),
            K3sSettings { node: Some("node-1".into()), ..K3sSettings::new(role) }
        );
        assert_eq!(setup.describe_mismatches(&config), [""; 0]);
    }
}

#[test]
fn k3s_flags_are_found_however_the_systemd_unit_passes_them() {
    let environment = ("/etc/default/k3s", "# x\nPORT=7443\nARGS='--https-listen-port 7443 --disable-kube-proxy'\n");
    for command in [
        "/usr/local/bin/k3s \\\n    server \\\n\t'--https-listen-port' \\\n# comment\n\t'7443' \\\n\t'--disable-kube-proxy' \\\n",
        "/nix/store/abc-k3s-1.34/bin/k3s server --disable-kube-proxy=true --https-listen-port=7443",
        "/bin/k3s server $ARGS",
        "/usr/bin/env k3s server -https-listen-port=${PORT} --disable-kube-proxy",
        "/bin/sh -c 'exec /bin/k3s server --https-listen-port 7443 --disable-kube-proxy'",
    ] {
        let setup = node(command, &[environment]);
        assert_eq!((setup.api.port(), setup.kube_proxy), (7443, None), "{command}");
    }
    let drop_in =
        ("/run/systemd/system/k3s.service.d/a.conf", "[Service]\r\nExecStart=\r\nExecStart=/bin/k3s agent\r\n");
    assert!(!node("/bin/k3s server", &[drop_in]).server);
}

#[test]
fn the_command_line_wins_over_drop_ins_config_and_environment_in_that_order() {
    let files = [
        ("/etc/rancher/k3s/config.yaml.d/20.YML", "node-name: later"),
        ("/etc/rancher/k3s/config.yaml.d/10.yaml", "node-name: earlier"),
        (CONFIG, "\u{feff}node-name: first\r\nnode-name: 'config' # repeated\r\n"),
        ("/etc/default/k3s", "K3S_NODE_NAME=\"environment\""),
        ("/etc/rancher/k3s/config.yaml.d/30.yaml.bak", "node-name: ignored"),
    ];
    for (skip, name) in ["later", "earlier", "config", "environment", "node-1"].into_iter().enumerate() {
        assert_eq!(node("/bin/k3s server", &files[skip..]).node_name.unwrap(), name);
    }
    assert_eq!(node("/bin/k3s server --node-name flag", &files).node_name.unwrap(), "flag");
    let elsewhere = [("/srv/k3s.yaml", "with-node-id: yes\ndata-dir: /srv/k3s/"), ("/etc/rancher/node/id", "ab12\n")];
    let setup = node("/bin/k3s agent -c /srv/k3s.yaml", &elsewhere);
    assert_eq!((setup.node_name.unwrap(), setup.data_dir), ("node-1-ab12".into(), "/srv/k3s".into()));
}

#[test]
fn a_drop_in_replaces_a_list_unless_its_key_ends_in_a_plus() {
    let port = |key: &str| {
        let drop_in = format!("{key}: [max-pods=200]");
        let files = [
            (CONFIG, "kubelet-arg:\n  - healthz-port=11248\nlog: /k.log"),
            ("/etc/rancher/k3s/config.yaml.d/a.yaml", &drop_in),
        ];
        let setup = node("/bin/k3s server", &files);
        assert_eq!(setup.log_file, Some("/k.log".into()));
        setup.kubelet.unwrap().port()
    };
    assert_eq!((port("kubelet-arg"), port("kubelet-arg+")), (10248, 11248));
}

#[test]
fn disabled_components_and_other_addresses_change_the_probes() {
    let probes = |flags: &str| {
        let settings = node(&format!("/bin/k3s server {flags}"), &[]).probe_settings(&K3sConfig::new(NodeRole::Server));
        let shown = |address: Option<SocketAddr>| address.map_or("-".into(), |address| address.to_string());
        format!("{:?} {} {} {}", settings.role, settings.address, shown(settings.kubelet), shown(settings.kube_proxy))
    };
    assert_eq!(probes("--disable-agent"), "Server 127.0.0.1:6443 - -");
    assert_eq!(probes("--disable-apiserver --disable-kube-proxy"), "Agent 127.0.0.1:6444 127.0.0.1:10248 -");
    assert_eq!(probes("--node-ip 2001:db8::1,192.0.2.1"), "Server [::1]:6443 [::1]:10248 [::1]:10256");
    assert_eq!(
        probes("--bind-address 192.0.2.1 --kubelet-arg healthz-port=0 --kube-proxy-arg=healthz-bind-address=0.0.0.0:9"),
        "Server 127.0.0.1:6444 - 127.0.0.1:9"
    );
}

#[test]
fn with_a_bind_address_either_port_may_be_probed() {
    let setup = node("/bin/k3s server --bind-address 192.0.2.1", &[]);
    let main = "127.0.0.1:6443".parse().unwrap();

    assert_eq!([setup.api, main].map(|probed| setup.supervisor_address(probed)), [Some(main), None]);
    assert_eq!(setup.describe_mismatches(&K3sConfig { api: Some(main), ..K3sConfig::new(NodeRole::Server) }), [""; 0]);
}

#[test]
fn each_disagreement_with_node_toml_is_reported_with_its_fix() {
    let setup = node("/bin/k3s server --https-listen-port 7443 -d /srv/k3s", &[]);
    let config =
        K3sConfig { api: "127.0.0.1:6443".parse().ok(), node: Some("other".into()), ..K3sConfig::new(NodeRole::Agent) };
    assert_eq!(
        setup.describe_mismatches(&config),
        [
            "the unit runs `k3s server`: set role = \"server\"",
            "api is https://127.0.0.1:6443 but k3s listens on 127.0.0.1:7443: remove `api`",
            "data_dir is /var/lib/rancher/k3s but k3s uses /srv/k3s: set data_dir = \"/srv/k3s\"",
            "node_name is other but k3s registers as node-1: remove `node_name`",
        ]
    );
    assert_eq!(
        node("/bin/k3s server --disable-apiserver", &[]).describe_mismatches(&K3sConfig::new(NodeRole::Agent)),
        [""; 0]
    );
}

#[test]
fn the_k3s_token_appears_neither_in_discovered_settings_nor_in_errors() {
    for config in ["token: hunter2", "token: \"hunter2", "a: [hunter2\nb: }", "https-listen-port: hunter2"] {
        let shown = match try_node("/bin/k3s server --token hunter2", &[(CONFIG, config)]) {
            Ok(setup) => format!("{setup:?}"),
            Err(error) => error.to_string(),
        };
        assert!(!shown.contains("hunter2"), "{shown}");
        assert_eq!(shown.starts_with("K3sSetup"), config == "token: hunter2", "{shown}");
    }
    assert!(matches!(try_node("/opt/start.sh hunter2", &[]), Err(DiscoveryError::NotK3s(_))));
}

proptest! {
    #[test]
    fn any_command_line_and_config_give_valid_settings_or_an_error(
        flags in "(--(node-name|kubelet-arg|bind-address|log)|[ ='\"\\\\${}]|.){0,20}",
        config in "(node-name|kubelet-arg\\+?|[ :\n\\[\\]{}&*'\"-]|.){0,30}",
    ) {
        if let Ok(setup) = try_node(&format!("/bin/k3s server {flags}"), &[(CONFIG, &config)]) {
            prop_assert!(setup.probe_settings(&K3sConfig::new(NodeRole::Server)).check().is_ok());
        }
    }
}

#[test]
fn only_the_host_of_an_external_datastore_is_kept() {
    for (endpoint, hosts) in [
        ("https://192.0.2.1:2379,https://[2001:db8::2]:2379", Some("192.0.2.1:2379, [2001:db8::2]:2379")),
        ("postgres://k3s:h@nt,er/2@db.example:5432/k3s?sslmode=disable", Some("db.example:5432")),
        ("mysql://k3s:hunter2@tcp(db:3306)/k3s", Some("db:3306")),
        ("mysql://k3s:123?hunter2@tcp(db:3306)/k3s", None),
        ("postgres://k3s:hunter2", None),
        ("mysql://root@unix(/run/mysqld.sock)/k3s", None),
        ("postgres://", None),
    ] {
        assert_eq!(datastore_hosts(endpoint).as_deref(), hosts, "{endpoint}");
    }
}

#[test]
fn only_a_worker_whose_options_name_no_address_takes_a_new_one() {
    assert!(node("/bin/k3s agent", &[]).takes_any_address);

    for arguments in
        ["server", "agent -i 192.0.2.7", "agent --bind-address 192.0.2.7", "agent --kubelet-arg node-ip=192.0.2.7"]
    {
        assert!(!node(&format!("/bin/k3s {arguments}"), &[]).takes_any_address, "{arguments}");
    }
}
