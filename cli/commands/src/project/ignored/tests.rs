//! Compares the listing with Git's own, and tests the folders about which Git says nothing.

use super::*;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;

/// Makes a repository whose global rules are in `../global`.
const PRELUDE: &str = r#"mkdir top; cd top; git init -q; git config core.excludesFile "$PWD/../global"
    add() { for file; do mkdir -p "$(dirname "./$file")"; touch "./$file"; done; }"#;

fn run(folder: &Path, script: &str) -> Vec<u8> {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(folder).env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE");
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

#[test]
fn the_sources_are_those_that_git_lists() {
    if let Err(missing) = dhow_testing::require_programs(&["git"]) {
        return missing.skip();
    }
    let dir = tempfile::tempdir().unwrap();
    let files = r#"add keep a.pem A.PEM b1 b- 'b]' 'c ' c '#d' '!e' '*' é.pem "$(printf '\377.pem')" x/a.pem x/keep x/y/a.pem \
        x/y/z/b1 y/b1 xy/x t/tracked.pem t/other; git add t/tracked.pem"#;
    run(dir.path(), &format!("{PRELUDE}\n{files}"));
    let top = dir.path().join("top");
    let patterns = r"*.pem|**.pem|?.pem|??.pem|/*.pem|./a.pem|*.pem;!./a.pem|*.pem;!x/*.pem|x/;!x/keep|x/*;!x/keep|x/|/x|y|/y/|x/y|x/**|x/**/|x/**/b1|**/y/*|x**|x/***/b1|*/a.pem|*;!*/;!keep|t/|b[0-9]|b[!0-9]|b[^0-9]|b[]]|b[\]]|b[1-]|b[9-0]|b[[:digit:]-]|b[[:punct:]]|b[[:no:]]|b[[:1]|b[[:1]:]|b[1|c\ |c  |c\|#d|\#d|\!e|\*|a\.pem|x\/keep|!|/|*e*e*";
    for ignores_case in [false, true] {
        run(&top, &format!("git config core.ignoreCase {ignores_case}"));
        for pattern in patterns.split('|') {
            std::fs::write(top.join(".gitignore"), [b"#\xff\n", pattern.replace(';', "\r\n").as_bytes()].concat())
                .unwrap();
            let listed = run(&top, "git ls-files -z --cached --others --exclude-standard");
            let names = listed.split(|byte| *byte == 0).filter(|name| !name.is_empty());
            let expected: BTreeSet<PathBuf> = names.map(|name| OsStr::from_bytes(name).into()).collect();
            assert_eq!(Listing::of(&top, &Packing::default()).sources, expected, "{pattern}, {ignores_case}");
        }
    }
}

#[test]
fn all_three_sources_of_rules_apply_even_if_one_ignores_the_whole_project() {
    if let Err(missing) = dhow_testing::require_programs(&["git"]) {
        return missing.skip();
    }
    let rules = "echo '*.a' >.gitignore; echo '*.b' >.git/info/exclude; echo '*.c' >../global";
    let files = "add x/p/index.html x/p/k.a x/p/k.b x/p/k.c";
    let worktree = "git add .gitignore; git -c user.name=a -c user.email=a@b commit -qnm a --no-gpg-sign
        mv ../top ../main; cd ../main; git config core.excludesFile \"$PWD/../global\"; git worktree add -q ../top; mv x ../top";
    for (script, expected) in [
        ("", "k.a k.b k.c"),
        ("echo x/ >>.gitignore", "k.a k.b k.c"),
        ("echo p >>.git/info/exclude", "k.a k.b k.c"),
        ("echo 'x/p/*' >>.git/info/exclude", "k.a k.b k.c"),
        ("echo '*' >>../global", "k.a k.b k.c"),
        (&format!("echo x >>.gitignore; {worktree}"), "k.a k.b k.c"),
        // Each source outranks the next.
        ("echo x/ >>.gitignore; echo '!k.b' >>.gitignore; echo '!k.[ac]' >>.git/info/exclude", "k.a"),
        // With a tracked file, the rule is a choice among the project's files.
        ("echo '*' >>.gitignore; git add -f x/p/k.a", "index.html k.b k.c"),
        ("git init -q x/p/in; add x/p/in/k.a x/p/in/k.d; echo k.d >x/p/in/.git/info/exclude", "in/k.d k.a k.b k.c"),
        ("echo x/ >>.gitignore; git init -q x/p/in; add x/p/in/k.a", "in/k.a k.a k.b k.c"),
        ("mkdir -p x/p/in/.git; add x/p/in/k.a", "in/k.a k.a k.b k.c"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        run(dir.path(), &format!("{PRELUDE}\n{rules}; {files}\n{script}"));
        let listing = Listing::of(&dir.path().join("top/x/p"), &Packing::default());
        let ignored: BTreeSet<&str> = listing.ignored.iter().map(|file| file.to_str().unwrap()).collect();
        assert_eq!(Vec::from_iter(ignored).join(" "), expected, "{script}");
    }
}

#[test]
fn what_only_one_of_the_two_images_has_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let top = folder.path().canonicalize().unwrap().join("top");
    let files = r"add old.wasm a.json; echo 1 >key; echo 2 >same; add b/cover; cp same b; echo 3 >moved
        echo cover >.gitignore; printf '*.wasm\n*.json\nkey\nsame' >.dockerignore";
    run(folder.path(), &format!("{PRELUDE}\n{files}"));
    let paths = |text: &str| text.split(' ').map(PathBuf::from).collect();
    // The second build writes nothing.
    for step in ["touch new.wasm b/.hash; mkdir c; cp key same moved c", ""] {
        let packing = Packing { sources: Some(vec![".".to_owned(), "!moved".to_owned()]), ..Packing::default() };
        let mut ignored = Ignored::find(&top, Packing { outputs: vec![".".to_owned()], ..packing }).unwrap();
        ignored.allow_earlier_products();
        run(&top, step);
        let packed = paths("old.wasm new.wasm b/.hash c/key c/moved c/same");
        ignored.choice = Mutex::new(Choice { packed, withheld: paths("a.json b/cover") });
        let remarks = ignored.remarks(&[]).join("\n");
        for text in ["are not packed: b/cover\n", "`sources`: a.json\n", "wrote them: old.wasm\n"] {
            assert!(remarks.contains(text), "{step}: {remarks}");
        }
        assert!(step.is_empty() || remarks.contains("that Docker ignores: c/key\n"), "{remarks}");
        assert!(ignored.is_built(Path::new("b/.hash")) && !ignored.is_built(Path::new("b/same")));
        std::fs::create_dir_all(top.join(BUILD_DIRECTORY)).unwrap();
        std::fs::write(top.join(BUILD_DIRECTORY).join(PRODUCTS), ignored.products(&[]).unwrap().unwrap().text).unwrap();
    }
}
