use super::*;
use crate::finding::{CheckGroup, FindingLevel};
use zeta_bft_config as config;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::ownership::fixture::Tree;
use zeta_bft_host::paths::Paths;

const PASSWD: &str = "root:x:0:0\nzeta-otto:x:902:902\nann:x:1000:1000\n";

fn cast() -> DaemonUsers {
    let role = DaemonRole::Wrapper(PersonaId::new("otto").unwrap());
    DaemonUsers { names: [(role, "zeta-otto".to_owned())].into() }
}

/// The findings for zeta-otto with these extra lines in `/etc/group`.
fn of_user(tree: &Tree, groups: &str) -> Vec<(&'static str, FindingLevel)> {
    let accounts = Accounts::parse(PASSWD, &format!("zeta-otto:x:902:\n{groups}"));
    let mut section = ReportSection::new(CheckGroup::Rights);
    check_users(&tree.node(), &cast(), &accounts, &BTreeMap::new(), &mut section);
    section.findings.iter().map(|finding| (finding.id, finding.level)).collect()
}

fn plain() -> Tree {
    Tree::new().mode("/", 0o755)
}

#[test]
fn an_unprivileged_persona_has_no_findings() {
    assert_eq!(of_user(&plain(), "docker:x:998:ann\nsudo:x:27:ann\n"), []);
}

#[test]
fn a_persona_in_a_root_equivalent_group_is_an_error() {
    for group in ["sudo", "wheel", "admin", "docker", "lxd", "disk", "shadow", "libvirt", "libvirtd"] {
        let found = of_user(&plain(), &format!("{group}:x:998:zeta-otto\n"));
        assert_eq!(found, [("root-group", FindingLevel::Error)], "{group}");
    }
}

#[test]
fn a_group_with_read_access_is_a_note_and_one_with_write_access_is_a_warning() {
    assert_eq!(of_user(&plain(), "systemd-journal:x:101:zeta-otto\n"), [("reading-group", FindingLevel::Ok)]);
    assert_eq!(of_user(&plain(), "staff:x:50:zeta-otto\n"), [("wide-group", FindingLevel::Warning)]);
}

#[test]
fn sudo_for_everything_is_an_error_and_for_one_command_a_warning() {
    for (rule, expected) in [
        ("(ALL) NOPASSWD: ALL", ("sudo-root", FindingLevel::Error)),
        ("(root) /bin/true", ("sudo-command", FindingLevel::Warning)),
        ("(ann) /bin/true", ("sudo-other", FindingLevel::Warning)),
    ] {
        let listed = crate::sudoers::parse_sudo_rights(&format!(
            "User zeta-otto may run the following commands on n:\n    {rule}\n"
        ));
        let said = BTreeMap::from([("zeta-otto".to_owned(), listed.unwrap())]);
        let mut section = ReportSection::new(CheckGroup::Rights);
        check_users(&plain().node(), &cast(), &Accounts::parse(PASSWD, ""), &said, &mut section);
        assert_eq!(section.findings.iter().map(|found| (found.id, found.level)).collect::<Vec<_>>(), [expected]);
    }
}

#[test]
fn the_sudo_check_is_skipped_if_sudoers_exists_but_sudo_cannot_be_queried() {
    assert_eq!(of_user(&plain().file("/etc/sudoers", ""), ""), [("sudo", FindingLevel::Skipped)]);
}

#[test]
fn sudo_rights_come_from_the_output_of_sudo_and_not_from_the_sudoers_file() {
    let tree = Tree::new().file("/etc/sudoers", "zeta-otto ALL=(ALL) ALL\n");
    let accounts = Accounts::parse(PASSWD, "");
    let said = BTreeMap::from([("zeta-otto".to_owned(), SudoRights::default())]);
    let mut section = ReportSection::new(CheckGroup::Rights);
    check_users(&tree.node(), &cast(), &accounts, &said, &mut section);
    assert_eq!(section.findings, []);
}

#[test]
fn a_container_socket_that_a_persona_can_write_is_an_error() {
    // A regular file stands in for the socket, since only its mode is checked.
    let tree = plain().file("/run/docker.sock", "").mode("/run/docker.sock", 0o660).owner("/run/docker.sock", 0, 998);
    assert_eq!(of_user(&tree, "engine:x:998:ann\n"), []);
    assert_eq!(of_user(&tree, "engine:x:998:zeta-otto\n"), [("root-socket", FindingLevel::Error)]);
    let tree = tree.mode("/run", 0o700);
    assert_eq!(of_user(&tree, "engine:x:998:zeta-otto\n"), []);
}

#[test]
fn a_world_readable_kubeconfig_is_a_warning() {
    let tree = plain().file(KUBECONFIG, "").mode(KUBECONFIG, 0o600);
    assert_eq!(of_user(&tree, ""), []);
    assert_eq!(of_user(&tree.mode(KUBECONFIG, 0o644), ""), [("kubeconfig-readable", FindingLevel::Warning)]);
}

/// The base64 of a certificate for this Kubernetes group, as a kubeconfig embeds it.
fn certificate_data(group: &str) -> String {
    let mut params = rcgen::CertificateParams::new([]).unwrap();
    params.distinguished_name.push(rcgen::DnType::OrganizationName, group);
    let pem = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
    data_encoding::BASE64.encode(pem.as_bytes())
}

#[test]
fn a_copy_of_the_admin_kubeconfig_in_the_home_is_a_warning() {
    const COPY: &str = "/home/otto/.kube/config";
    let home = || plain().file("/etc/passwd", "zeta-otto:x:902:902::/home/otto:/bin/sh\n");
    let admin = certificate_data("system:masters");
    let viewer = certificate_data("zeta-bft-personas");
    let yaml = |data: &str| format!("- name: default\n  user:\n    client-certificate-data: {data}\n");
    let warning = [("kubeconfig-readable", FindingLevel::Warning)];
    let json = format!(r#"{{"user":{{"client-certificate-data":"{admin}"}}}}"#);
    for text in [yaml(&admin), yaml(&viewer) + &yaml(&admin), json] {
        assert_eq!(of_user(&home().file(COPY, &text), ""), warning, "{text}");
    }
    for text in [yaml(&viewer), yaml("system:masters"), "client-certificate-data".to_owned()] {
        assert_eq!(of_user(&home().file(COPY, &text), ""), [], "{text}");
    }
    assert_eq!(of_user(&home().file(COPY, &yaml(&admin)).mode(COPY, 0o600).owner(COPY, 0, 0), ""), []);
    assert_eq!(of_user(&home().file(KUBECONFIG, &yaml(&admin)).link(COPY, KUBECONFIG), ""), warning);
    assert_eq!(of_user(&home().directory(COPY), ""), [("kubeconfig-readable", FindingLevel::Skipped)]);
}

#[test]
fn a_persona_that_nix_trusts_is_an_error() {
    for (nix_conf, is_trusted) in [
        ("trusted-users = root zeta-otto", true),
        ("trusted-users = root @builders", true),
        ("trusted-users = @zeta-otto", true),
        ("trusted-users = *", true),
        ("trusted-users = zeta-otto\nextra-trusted-users = ann", true),
        ("trusted-users = root\n!include nix.custom.conf", true),
        ("!include missing.conf\ninclude /etc/nix/nix.custom.conf", true),
        ("include nix.custom.conf\ntrusted-users = root", false),
        ("trusted-users = root zeta builders @wheel # zeta-otto", false),
        ("allowed-users = *", false),
    ] {
        let tree = plain().file("/etc/nix/nix.conf", nix_conf);
        let tree = tree.file("/etc/nix/nix.custom.conf", "extra-trusted-users = zeta-otto\n");
        let expected = Vec::from_iter(is_trusted.then_some(("nix-trusted-user", FindingLevel::Error)));
        assert_eq!(of_user(&tree, "builders:x:30:zeta-otto\nwheel:x:1:ann\n"), expected, "{nix_conf}");
    }
}

#[test]
fn a_nix_configuration_that_includes_itself_is_skipped() {
    let tree = plain().file("/etc/nix/nix.conf", "include nix.conf\ninclude nix.conf\n");
    assert_eq!(of_user(&tree, ""), [("nix-trusted-user", FindingLevel::Skipped)]);
}

#[test]
fn a_polkit_rule_that_names_a_persona_is_a_warning() {
    let rule = "polkit.addRule(function(a, s) { if (s.user == \"zeta-otto\" && a.id == \"org.freedesktop.systemd1.manage-units\") return polkit.Result.YES; });";
    let tree = plain().file("/usr/share/polkit-1/rules.d/10-other.rules", rule);
    assert_eq!(of_user(&tree, ""), [("polkit-rule", FindingLevel::Warning)]);
    let rule = "if (subject.isInGroup('ops')) return polkit.Result.YES;";
    let tree = plain().file("/etc/polkit-1/rules.d/10-ops.rules", rule);
    assert_eq!(of_user(&tree, "ops:x:77:ann\n"), []);
    assert_eq!(of_user(&tree, "ops:x:77:zeta-otto\n"), [("polkit-rule", FindingLevel::Warning)]);
}

fn settings(more: &str) -> Settings {
    let text = format!("{}\n{more}", config::default_up_toml(false));
    config::parse(&text, "node.toml", &Paths::below("/d".as_ref())).unwrap()
}

fn of_files(tree: &Tree, more: &str) -> Vec<(&'static str, String, String)> {
    let accounts = Accounts::parse(PASSWD, "ops:x:77:zeta-otto\n");
    let mut section = ReportSection::new(CheckGroup::Rights);
    let program = Path::new("/usr/bin/zeta-bft");
    check_files(&tree.node(), Some(&settings(more)), program, &[], &accounts, &mut section);
    section
        .findings
        .into_iter()
        .map(|finding| (finding.id, finding.subject.clone(), finding.command().unwrap_or_default()))
        .collect()
}

const RUNG: &str = "[[personas.otto.ladder]]\naction = \"run\"\nargv = [\"/opt/mend\", \"/opt/cli.tgz\", \"/opt\"]\n";

fn rungs() -> Tree {
    plain().file("/usr/bin/zeta-bft", "").file("/opt/mend", "").file("/opt/cli.tgz", "")
}

#[test]
fn a_step_command_that_only_root_can_write_has_no_findings() {
    assert_eq!(of_files(&rungs(), RUNG), []);
}

#[test]
fn a_step_command_that_a_persona_can_write_is_an_error() {
    let found = of_files(&rungs().owner("/opt/mend", 902, 902), RUNG);
    assert_eq!(found, [("rung-writable", "/opt/mend".to_owned(), "chown -h root /opt/mend".to_owned())]);
    let tree = rungs().owner("/opt", 0, 77).mode("/opt", 0o775);
    let found = of_files(&tree, RUNG);
    assert_eq!(
        found.iter().map(|(id, path, _)| (*id, path.as_str())).collect::<Vec<_>>(),
        [("rung-writable", "/opt/mend"), ("rung-writable", "/opt/cli.tgz")]
    );
}

#[test]
fn a_repair_step_that_runs_as_the_persona_may_use_a_command_that_the_persona_owns() {
    assert_eq!(of_files(&rungs().owner("/opt/mend", 902, 902), &format!("{RUNG}user = 'persona'\n")), []);
}

#[test]
fn a_runbooks_program_is_checked_but_not_the_file_that_it_tests() {
    let runbook = "[runbooks.mend]\nsubject = 'otto'\ndescription = 'x'\ncheck = ['/bin/test', '-e', '/opt/cli.tgz']\n\
        run = ['/opt/mend']\n";
    let tree = rungs().file("/bin/test", "").owner("/opt/cli.tgz", 902, 902).owner("/opt/mend", 902, 902);
    assert_eq!(of_files(&tree, runbook), [("rung-writable", "/opt/mend".into(), "chown -h root /opt/mend".into())]);
    assert_eq!(of_files(&tree, &format!("{runbook}user = 'persona'\n")), []);
}

#[test]
fn a_file_in_a_steps_arguments_is_checked_like_its_command() {
    let found = of_files(&rungs().mode("/opt/cli.tgz", 0o666), RUNG);
    assert_eq!(found, [("rung-writable", "/opt/cli.tgz".to_owned(), "chmod o-w /opt/cli.tgz".to_owned())]);
}

#[test]
fn a_missing_step_command_is_reported() {
    let found = of_files(&rungs().gone("/opt/mend"), RUNG);
    assert_eq!(found[0].0, "command-missing");
}

#[test]
fn a_writable_binary_unit_directory_or_page_command_is_an_error() {
    let tree =
        rungs().mode("/usr/bin/zeta-bft", 0o757).directory("/etc/systemd/system").mode("/etc/systemd/system", 0o777);
    let tree = tree.file("/opt/page", "").mode("/opt/page", 0o757);
    let found = of_files(&tree, "[page]\ncommand = [\"/opt/page\"]\n");
    let ids: Vec<_> = found.iter().map(|(id, ..)| *id).collect();
    assert_eq!(ids, ["program-writable", "unit-writable", "page-writable"]);
}

#[test]
fn doctor_advises_copying_a_step_command_out_of_a_users_home_instead_of_chown() {
    for home in ["/home/zeta", "/var/lib/zeta/otto", "/srv/work"] {
        let bin = format!("{home}/bin");
        let script = format!("{home}/bin/mend");
        let tree = rungs().file(&script, "").mode(&bin, 0o775);
        let tree = tree.owner(home, 902, 902).owner(&bin, 902, 902).owner(&script, 902, 902);
        let found = of_files(&tree, &RUNG.replace("/opt/mend", &script));
        let [("rung-writable", _, fix)] = &found[..] else { panic!("{found:?}") };
        assert!(!fix.contains("chown") && fix.contains("copy") && fix.contains("user = \"persona\""), "{fix}");
    }
}

#[test]
fn a_world_writable_zeta_bft_root_binary_is_an_error() {
    let tree = || rungs().file("/usr/bin/zeta-bft-root", "");
    assert_eq!(of_files(&tree(), ""), []);
    let expected = ("program-writable", "/usr/bin/zeta-bft-root".into(), "chmod o-w /usr/bin/zeta-bft-root".into());
    assert_eq!(of_files(&tree().mode("/usr/bin/zeta-bft-root", 0o757), ""), [expected]);
}
