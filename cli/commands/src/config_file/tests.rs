//! Tests which flags a configuration file adds, and what its errors say.

use super::*;

/// Returns the added flags and the warnings, or the error. `DIR` stands for the directory of the file.
fn added(line: &str, text: &[u8]) -> Result<String, String> {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().to_str().unwrap();
    std::fs::write(Path::new(dir).join("config.yaml"), text).unwrap();
    let line = if line.contains("--config") { line.to_owned() } else { format!("{line} --data-dir DIR") };
    let words: Vec<OsString> = format!("dhow {line}").split(' ').map(|word| word.replace("DIR", dir).into()).collect();
    let parsed = parse(&crate::command::with_short_help, &words).map_err(|err| err.to_string().replace(dir, "DIR"))?;
    let warnings = parsed.warnings.iter().map(|text| format!("({})", text.split_once(": ").unwrap().1).into());
    let flags: Vec<_> = parsed.settings.iter().map(Setting::flag).chain(warnings).collect();
    Ok(flags.join(OsStr::new(" ")).to_str().unwrap().replace(dir, "DIR"))
}

#[test]
fn a_file_as_people_save_it_gives_the_same_flags() {
    for text in [
        "hardened: true\ntls-san:\n  - a\nname: '1.10'\n",
        "\u{feff}hardened: yes\r\ntls-san:\r\n- a\r\nname: 1.10",
        "---\n# comment\nhardened:\tOn\t\n\t\ntls-san:\n\t-\ta\n\"name\": 1.10 # comment\n",
        "hardened: \"TRUE\"\rtls-san: a\rname: [1.10]\rwitness: no\rload-balancer-pool:\r",
        r#"{"hardened": true, "tls-san": ["a"], "name": "1.10"}"#,
    ] {
        assert_eq!(added("server", text.as_bytes()).as_deref(), Ok("--hardened --tls-san=a --name=1.10"), "{text:?}");
    }
}

#[test]
fn keys_become_flags_unless_a_flag_overrides_them() {
    for (line, text, expected) in [
        ("up", "", ""),
        ("up", "---\n# nothing\n", ""),
        (
            "up --tls-san c",
            "tls-san: [a, b]\nnodes: 2",
            "--nodes=2 (`tls-san` is ignored, because --tls-san overrides it)",
        ),
        ("up --hardened --tls-san a --tls-san b", "hardened: yes\ntls-san: [a, b]", ""),
        ("up --bind 127.0.0.1:6443", "bind: 127.0.0.1:6443", ""),
        ("--kubeconfig k up", "kubeconfig: other", "(`kubeconfig` is ignored, because --kubeconfig overrides it)"),
        ("up", "kubeconfig: k\napply: [/a, b]", "--kubeconfig=DIR/k --apply=/a --apply=DIR/b"),
        ("up", "ingress-access-log: '-'", "--ingress-access-log=-"),
        ("up --config DIR/config.yaml", "data-dir: data", "--data-dir=DIR/data"),
        (
            "agent",
            "server: https://a:1\nnode-labels: [a=b, c=d]",
            "--server=https://a:1 --node-labels=a=b --node-labels=c=d",
        ),
        (
            "agent --server s --node-ip 192.0.2.1",
            "node-interface: eth0",
            "(`node-interface` is ignored, because --node-ip overrides it)",
        ),
        ("agent --server s --token-file t", "token: u", "(`token` is ignored, because --token-file overrides it)"),
        ("server --backup-volumes", "backup-s3-url: https://a/b", "--backup-s3-url=https://a/b"),
        ("down", "not read", ""),
    ] {
        assert_eq!(added(line, text.as_bytes()).as_deref(), Ok(expected), "{line}: {text}");
    }
}

#[test]
fn errors_name_the_line_and_the_remedy() {
    for (line, text, expected) in [
        (
            "up",
            &b"# a\nnodes: 2\ntls_sans: a"[..],
            "`DIR/config.yaml`, line 3: unknown key `tls_sans`; the nearest is `tls-san`",
        ),
        ("up", b"--bind: a", "line 1: unknown key `--bind`; the nearest is `bind`"),
        ("up", b"config: a", "unknown key `config`"),
        ("up", b"node-name: a", "for that key of k3s, use `name`"),
        ("up", b"cluster-init: true", "a key of k3s for which Dhow has none"),
        ("up", b"witness: true", "`witness` is an option of `dhow server`, not of `dhow up`"),
        ("up", b"data-dir: a", "only in a file that --config names"),
        ("up", b"nodes: 2\n\nnodes: 3", "line 3: `nodes` is already set in line 1"),
        ("up", b"nodes: 2\r\nbind: 6443", "line 2: invalid value '6443' for '--bind"),
        ("up", b"nodes: 2\nbind: [::]:6443", "line 2: "),
        ("up", b"nodes: 2\n---\nnodes: 3", "line 2: "),
        ("up", b"\nnodes=2", "line 2: "),
        ("up", b"-----BEGIN PRIVATE KEY-----\nsecret", "line 1: expected keys with values\nhint"),
        ("up", b"bind:", "line 1: `bind` has no value"),
        ("up", b"nodes: [1, 2]", "takes one value"),
        ("up", b"hardened: maybe", "must be `true` or `false`"),
        ("up", b"apply: ~/a", "only a shell expands `~`"),
        ("up", b"nodes: 2\n# gr\xfcn", "line 2: this is not UTF-8"),
        ("up", &[b'#'; 70_000], "larger than 64 KiB"),
        ("up --config DIR/other.yaml", b"", "reading `DIR/other.yaml`"),
        ("up --nodse 2", b"bind:", "unexpected argument '--nodse'"),
        ("agent", b"server: s\nname: {hostname}", "line 2: `name` takes text"),
        ("agent", b"server: s\nnode-labels:\n  - a: b", "line 2: `node-labels` takes text"),
        ("agent", b"node-ip: 192.0.2.1\nnode-interface: eth0", "line 2: the argument '--node-ip <IP>' cannot be used"),
        ("agent", b"name: a", "--server <https://HOST:PORT>\nhint: add it to `DIR/config.yaml`"),
    ] {
        let error = added(line, text).unwrap_err();
        assert!(error.contains(expected), "{line}: {expected}: {error}");
    }
}

#[test]
fn a_starter_passes_on_flags_that_need_no_file() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    io::Write::write_all(&mut file, b"server: s\ntoken: secret\nkeep-secrets: true").unwrap();
    let path = file.path().to_str().unwrap();
    for flag in [format!("--config {path}"), format!("--config={path}")] {
        let words: Vec<OsString> = format!("dhow agent {flag} --name a").split(' ').map(Into::into).collect();
        let Invocation { args, env } = parse(&crate::command::with_short_help, &words).unwrap().without_file(&words);
        assert_eq!(args, ["dhow", "agent", "--name", "a", "--server=s", "--keep-secrets"]);
        assert_eq!(format!("{env:?}"), r#"[("DHOW_CONFIG", "/dev/null"), ("DHOW_TOKEN", "secret")]"#);
    }
}
