use super::*;

fn documents(yaml: &str) -> Vec<serde_yaml::Value> {
    serde_yaml::Deserializer::from_str(yaml).map(|it| serde::Deserialize::deserialize(it).unwrap()).collect()
}

fn refusal(name: &str, language: Option<&str>, kind: &str) -> String {
    project(Request { name, language, kind }).unwrap_err().to_string()
}

#[test]
fn every_template_is_complete() {
    for (kind, language) in combinations() {
        assert!(KINDS.contains(&kind) && language.is_none_or(|language| languages().contains(&language)));
        let made = project(Request { name: "my-app", language, kind }).unwrap();
        let mut paths: Vec<_> = made.files.iter().map(|file| file.path).collect();
        paths.sort_unstable();
        assert!(paths.is_sorted_by(|a, b| a < b), "{kind} {language:?} has a path twice: {paths:?}");
        assert!(paths.contains(&made.source) && paths.contains(&"README.md"), "{paths:?}");
        assert_eq!(paths.contains(&".gitignore"), language.is_some(), "{paths:?}");
        assert!(made.files.iter().any(|file| file.path.starts_with("k8s/") && file.text.contains("image: my-app\n")));
        let has_app = made.files.iter().any(|file| file.path == "dhow.toml" && file.text.contains("[app]"));
        for file in made.files.iter().filter(|file| file.path.starts_with("k8s/") && file.text.contains("image: ")) {
            let objects = serde_json::json!(documents(&file.text)).to_string();
            assert_eq!(objects.contains(r#""workingDir":"/""#), has_app && language == Some("go"), "{objects}");
        }
        for file in &made.files {
            let is_placeholder = |rest: &str| rest.starts_with(|first: char| first.is_ascii_lowercase());
            assert!(!file.text.split("{{").skip(1).any(is_placeholder), "{} has a placeholder", file.path);
        }
    }
}

#[test]
fn names_are_checked() {
    for name in ["a", "my-app", "app2", &"a".repeat(52)] {
        assert!(check_name(name).is_ok(), "{name}");
    }
    for name in ["", ".", "..", "../x", "a/b", "/a", "My", "a_b", "a b", "1a", "-a", "a-", "é", &"a".repeat(53)] {
        assert!(refusal(name, Some("rust"), "http").contains("use up to 52 lower-case"), "{name}");
    }
    for (name, reason) in [("no", "YAML"), ("kubernetes", "Service"), ("build", "Cargo")] {
        assert!(refusal(name, Some("rust"), "http").contains(reason), "{name}");
    }
}

#[test]
fn a_missing_combination_lists_the_existing_ones() {
    for (language, kind, start) in [
        (None, "http", "the template `http` needs `--lang`"),
        (Some("c"), "operator", "there is no template `operator` for `--lang c`"),
        (Some("go"), "static", "there is no template `static` for `--lang go`"),
    ] {
        let text = refusal("app", language, kind);
        assert!(text.starts_with(start), "{text}");
        assert!(text.contains("\n  http      rust, js, ts, python, go, c\n"), "{text}");
        assert!(text.contains("\n  static    (without --lang)\n"), "{text}");
    }
}
