//! Compiles the toolbox's sources natively, and runs its unit tests and scripts with expected output.
#![allow(
    missing_docs,
    unreachable_pub,
    dead_code,
    unused_imports,
    clippy::unwrap_used,
    clippy::pedantic,
    clippy::mod_module_files
)]

#[allow(clippy::disallowed_methods, reason = "the guest is not part of the binary's machine code")]
#[path = "../../guest/src/applets/mod.rs"]
pub mod applets;
#[path = "../../guest/src/files.rs"]
pub mod files;
#[path = "../../guest/src/io.rs"]
pub mod io;
#[path = "../../guest/src/platform/mod.rs"]
pub mod platform;
#[path = "../../guest/src/shell/mod.rs"]
pub mod shell;

mod built;

use applets::Cx;
use bytes::Bytes;
use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Ttl};
use domain::rdata::{A, Cname};
use io::{Input, Output};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::path::Path;

/// Runs a program in `dir`; gives its code, output, and complaints.
fn run(dir: &Path, name: &str, args: &[&str], input: &[u8]) -> (i32, String, String) {
    let ((stdout, out), (stderr, err)) = (Output::kept(), Output::kept());
    let env = [("HOME", "/home"), ("WHO", "me")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut cx = Cx {
        called: name.to_owned(),
        stdin: Input::bytes(input.to_vec()),
        stdout,
        stderr,
        dir: dir.display().to_string(),
        env: BTreeMap::from(env),
    };
    let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
    let code = applets::run(&mut cx, name, &args);
    let text = |bytes: &std::cell::RefCell<Vec<u8>>| String::from_utf8_lossy(&bytes.borrow()).into_owned();
    (code, text(&out), text(&err))
}

/// Script, code, output.
const SCRIPTS: &[(&str, i32, &str)] = &[
    // words
    ("echo a  'b  c' \"d $WHO\" \\$x", 0, "a b  c d me $x\n"),
    ("x='a b'; for w in $x \"$x\"; do echo [$w]; done", 0, "[a]\n[b]\n[a b]\n"),
    ("echo ${nope:-de fault} ${WHO:+yes} ${#WHO} ${WHO%e} ${WHO#m}", 0, "de fault yes 2 m e\n"),
    ("p=/a/b/c.txt; echo ${p##*/} ${p%/*} ${p%.txt}.md ${p#/*/}", 0, "c.txt /a/b /a/b/c.md b/c.txt\n"),
    ("echo \"${nope-\"in quotes\"}\" '$WHO' \"\\\"\"", 0, "in quotes $WHO \"\n"),
    ("echo ${x:=set}$x; echo ~ ~/x a~", 0, "setset\n/home /home/x a~\n"),
    ("IFS=:; x=a:b::c; set -- $x; echo $#; IFS=' '; echo \"$*\"", 0, "4\na b  c\n"),
    ("set -- 'a b' c; printf '[%s]' \"$@\"; printf '[%s]' $*; echo $#", 0, "[a b][c][a][b][c]2\n"),
    ("set --; for a in \"$@\"; do echo never; done; echo $#", 0, "0\n"),
    ("echo $((1 +)); echo never", 1, ""),
    ("x=5; echo $((x * (x + 1))) $((x > 3))", 0, "30 1\n"),
    ("echo `echo back \\`echo quoted\\`` $(echo one; echo two)", 0, "back quoted one two\n"),
    ("echo a#b # a comment\n#another\necho c", 0, "a#b\nc\n"),
    ("echo one\\\ntwo", 0, "onetwo\n"),
    // expr
    ("expr 7 % 2; expr 2 + 3 '*' 4; expr '(' 2 + 3 ')' '*' 4; expr 1 - 2 - 3", 0, "1\n14\n20\n-4\n"),
    ("expr 0; echo $?; expr 3 '>' 10; expr b '>' a; expr '' '|' x '&' 0; expr a '&' b", 0, "0\n1\n0\n1\n0\na\n"),
    ("expr a/b.txt : '.*/\\(.*\\)'; expr abc : 'a.'; expr abc : b; expr length length", 0, "b.txt\n2\n0\n6\n"),
    ("expr substr hello 2 3; expr index hello ol; expr substr hello 0 9", 1, "ell\n3\n\n"),
    ("for bad in '1 +' '1 / 0' 'a + 1' '1 2' '( 1' ''; do expr $bad; echo $?; done", 0, "2\n2\n2\n2\n2\n2\n"),
    ("mount; mount -t cgroup2; mount /dev/x /mnt", 1, "wasi on / type wasi\n"),
    ("touch a b; ls -i a b | cut -d ' ' -f 1 | uniq | grep -c '^[0-9]'; ls -idlh a | cut -d ' ' -f 2", 0, "2\n-\n"),
    // dd
    ("echo abcdefg | dd bs=2 skip=1 count=2 2>e; cat e", 0, "cdef2+0 records in\n2+0 records out\n"),
    ("echo hello | dd of=f conv=fsync 2>&1; cat f", 0, "0+1 records in\n0+1 records out\nhello\n"),
    ("dd if=/dev/zero of=f bs=1M count=2 status=none; wc -c <f", 0, "2097152\n"),
    ("echo abcd >f; printf X | dd of=f bs=1 seek=1 conv=notrunc status=none; cat f", 0, "aXcd\n"),
    ("echo abcd >f; printf X | dd of=f bs=1 seek=1 status=none; cat f", 0, "aX"),
    ("for bad in bs=0 bs=1G count=x conv=ucase seek=1 if=nope x; do dd $bad; printf $?; done", 0, "1111111"),
    ("dd of=f bs=1M seek=99999999999G", 1, ""),
    // pipelines and lists
    ("printf 'b\\na\\nc\\n' | sort | head -n 2", 0, "a\nb\n"),
    ("false || echo or; true && echo and; ! false && echo not", 0, "or\nand\nnot\n"),
    ("true | false; echo $?; false | true; echo $?", 0, "1\n0\n"),
    ("echo x | while read -r l; do echo got $l; done", 0, "got x\n"),
    ("x=1; echo | x=2; (x=3); echo $x", 0, "1\n"),
    ("exit 42", 42, ""),
    ("(exit 7); echo $?; sh -c 'exit 9'; echo $?; /bin/bash -lc 'exit 8'; echo $?", 0, "7\n9\n8\n"),
    ("nothing", 127, ""),
    ("nothing 2>/dev/null; echo $?", 0, "127\n"),
    // compounds
    ("if false; then echo a; elif true; then echo b; else echo c; fi", 0, "b\n"),
    ("i=0; while [ $i -lt 3 ]; do i=$((i+1)); [ $i = 2 ] && continue; echo $i; done", 0, "1\n3\n"),
    ("until true; do echo never; done; for i in 1 2 3; do [ $i = 2 ] && break; echo $i; done", 0, "1\n"),
    ("for i in 1 2; do for j in a b; do [ $j = b ] && continue 2; echo $i$j; done; done", 0, "1a\n2a\n"),
    ("case abc in x|y) echo 1;; a*) echo 2;; *) echo 3;; esac", 0, "2\n"),
    ("case \"*\" in \"*\") echo star;; esac; case x in (y) ;; esac; echo $?", 0, "star\n0\n"),
    ("f() { local x=in; echo $x $1 $#; return 3; }; x=out; f a b; echo $? $x", 0, "in a 2\n3 out\n"),
    ("f() { [ $1 = 0 ] || { echo $1; f $(($1 - 1)); }; }; f 3", 0, "3\n2\n1\n"),
    ("{ echo a; echo b; } | wc -l", 0, "2\n"),
    // set -e and its like
    ("set -e; false; echo never", 1, ""),
    ("set -e; if false; then :; fi; false || true; ! true; echo here", 0, "here\n"),
    ("set -e; f() { false; echo in; }; f || echo or; echo on", 0, "in\non\n"),
    ("set -u; echo $nope; echo never", 1, ""),
    ("set -o pipefail; false | true; echo $?; set +o pipefail; false | true; echo $?", 0, "1\n0\n"),
    ("set -euo pipefail; (exit 3) | cat; echo never", 3, ""),
    // Also of commands that are pulled.
    (
        "set -o pipefail; echo a | grep b | cat; echo $?; cat /nope | wc -l; echo $?; tail -f /nope | cat; echo $?",
        0,
        "1\n0\n1\n1\n",
    ),
    ("set -eo pipefail; seq 99999 | grep 99998 | tr 9 1 | cat; : | cut -c 1 | cat; yes | head -n 1", 0, "11118\ny\n"),
    ("sh -euo pipefail -c 'true | cat; false | cat; echo never' me; echo $?", 0, "1\n"),
    // `[[`
    (
        "x='a b'; [[ $x == a* ]] && echo yes; [[ $x == 'a*' ]] || echo no; [[ $x != b* ]] && echo not",
        0,
        "yes\nno\nnot\n",
    ),
    (
        "x='a\\b'; y=$x; [[ $x == 'a\\b' ]] && [[ $y == $x ]] && echo \"$y\"; case $x in a?b) echo $x;; esac",
        0,
        "a\\b\na\\b\n",
    ),
    (
        "[[ -n $nope ]] || echo empty; if [[ ! -e /nope ]]; then echo gone; fi; [[ 2 -gt 1 ]]; echo $?",
        0,
        "empty\ngone\n0\n",
    ),
    (
        "[[ -d / && -e /nope || 1 -eq 1 ]] && echo or; [[ -d / &&\n -e /nope ]] || echo and; [[ b > a && ! a > b ]] && ls",
        0,
        "or\nand\n",
    ),
    ("trap 'echo bye' EXIT; echo hi; exit 4", 4, "hi\nbye\n"),
    (
        "trap 'echo never' TERM 2>&1; echo $?",
        0,
        "trap: TERM never comes: no signal reaches a WebAssembly program, but EXIT does\n0\n",
    ),
    (
        "set -- -ab -c one -dtwo -x rest; while getopts abc:d: o 2>f; do echo $o=$OPTARG; done; shift $((OPTIND - 1)); echo $*",
        0,
        "a=\nb=\nc=one\nd=two\n?=\nrest\n",
    ),
    ("while getopts :c: o -x -c; do echo $o$OPTARG; done; echo $OPTIND", 0, "?x\n:c\n3\n"),
    ("printf '#!/bin/sh -o pipefail\\nfalse\\necho on\\n' >f; ./f", 0, "on\n"),
    ("f() { getopts ab o -ab; echo $o; }; f; f; OPTIND=1; f", 0, "a\nb\na\n"),
    (
        "printf '#!/bin/sh -e\\nfalse\\necho never\\n' >f; ./f; echo $?; printf '#!/usr/bin/env python3\\n' >f; ./f 2>/dev/null; echo $?",
        0,
        "1\n126\n",
    ),
    ("getopts a o -- -a; echo $? $o $OPTIND", 0, "1 ? 2\n"),
    // redirections
    ("echo a >f; echo b >>f; cat <f; wc -l <f", 0, "a\nb\n2\n"),
    ("ls nope 2>&1 >/dev/null | grep -c 'No such'", 0, "1\n"),
    ("cat <<END\n$WHO $(echo x) \\$y\nEND\necho after", 0, "me x $y\nafter\n"),
    ("cat <<'END' | tr a-z A-Z\n$WHO\nEND", 0, "$WHO\n"),
    ("if true; then cat <<-E\n\tin\n\tE\nfi", 0, "in\n"),
    ("{ echo out; echo err >&2; } >f 2>&1; sort f", 0, "err\nout\n"),
    ("exec >f; echo x", 0, ""),
    ("read a b <<E\none two three\nE\necho $b-$a", 0, "two three-one\n"),
    // files
    (
        "mkdir -p d/e; touch d/x.txt d/y.txt d/.h; cd d; echo *; echo *.txt; echo nope*; echo */",
        0,
        "e x.txt y.txt\nx.txt y.txt\nnope*\ne/\n",
    ),
    ("mkdir a; cd a; cd ..; cd - >/dev/null; basename $PWD", 0, "a\n"),
    ("mkdir d; echo 1 >d/a; cp -r d c; mv c/a c/b; ls c; rm -r d; ls", 0, "b\nc\n"),
    ("mkdir -p a/b; touch a/b/c; find . -type f; find a -name b -type d; find a -maxdepth 0", 0, "./a/b/c\na/b\na\n"),
    ("echo x >f; ln -s f l; readlink l; cat l; [ -L l ] && [ -f l ] && echo link", 0, "f\nx\nlink\n"),
    ("printf 'x=1\\ny=2\\n' >f; grep -n 'y' f; grep -c . f; grep -q z f; echo $?", 0, "2:y=2\n2\n1\n"),
    ("printf 'a b\\nc d\\n' | cut -d ' ' -f 2 | tr '\\n' ,; echo; seq 3 | xargs echo n", 0, "b,d,\nn 1 2 3\n"),
    ("printf '%s-%03d|%-4s|%x\\n' a 7 b 255", 0, "a-007|b   |ff\n"),
    ("echo éa | tr -d '\\200-\\377'; echo aé | tr é '\\101'", 0, "a\naA\n"),
    (
        "printf '%04d|%3s\\n' -7 é; printf '\\303\\251'; echo -e '\\xc3\\xa9'; printf '\\377%b' '\\200' | wc -c",
        0,
        "-007|  é\néé\n2\n",
    ),
    ("printf '1\\n10\\n2\\n' | sort -n | tail -n 1; printf 'a\\na\\nb\\n' | uniq -c", 0, "10\n      2 a\n      1 b\n"),
    ("echo abcdef | head -c 3; echo abcdef | tail -c +4", 0, "abcdef\n"),
    ("env -i A=1 env; X=2 env | grep X; export Y=3; sh -c 'echo $Y'", 0, "A=1\nX=2\n3\n"),
    ("[ 1 -lt 2 -a b = b ] && [ ! -e nope ] && [ -n x ] && test 'a b' = \"a b\"; echo $?", 0, "0\n"),
    ("echo 'echo in $1' >s; sh s arg; . ./s; ./s two", 0, "in arg\nin\nin two\n"),
    ("eval 'x=1; echo $x'; command -v ls; type cd", 0, "1\nls\ncd is a shell builtin\n"),
    ("echo a | tee f; cat f; du -s nope 2>/dev/null || echo none", 0, "a\na\nnone\n"),
    (
        "printf abc >f; md5sum f; sha1sum <f | cut -c 1-8; sha256sum f | head -c 8; echo; sha512sum f | cut -c 1-8",
        0,
        "900150983cd24fb0d6963f7d28e17f72  f\na9993e36\nba7816bf\nddaf35a1\n",
    ),
    (
        "printf '%055d' 0 >a; printf '%064d' 0 >b; md5sum a b | cut -c 1-8; sha1sum a b | cut -c 1-8",
        0,
        "d7fe636b\n10eab600\n8fffd3df\n01144980\n",
    ),
    ("echo x >f; sha256sum f >s; sha256sum -c s; echo y >f; sha256sum -c s; echo $?", 0, "f: OK\nf: FAILED\n1\n"),
    (
        "printf 'any carnal pleas' | base64; printf 'YW55IGNhcm5hbCBwbGVhcw==' | base64 -d; seq 99 | base64 | head -n 1 | wc -c",
        0,
        "YW55IGNhcm5hbCBwbGVhcw==\nany carnal pleas77\n",
    ),
    (
        "printf 'a1\nb2\nc3\n' >f; sed 's/[0-9]/<&>/; 2d' f; sed -n '$p;2,3s/\\(.\\)\\(.\\)/\\2\\1/p' f; sed '/b/,$d' f",
        0,
        "a<1>\nc<3>\n2b\nc3\n3c\na1\n",
    ),
    (
        "printf 'aaa\nbbb\n' | sed -E 's/(a)+?/x/2; s|b|/|g; 1a after'; echo abc | sed 'y/abc/xyz/;s/Z/!/I'; seq 9 | sed 3q | tr '\n' ' '",
        0,
        "axa\nafter\n///\nxy!\n1 2 3 ",
    ),
    (
        "seq 3 >f; sed -i '2s/.*/two/' f; cat f; sed -i -e 1d -e '$c end' f; cat f; seq 5 | sed -n '2!{' || echo bad",
        0,
        "1\ntwo\n3\ntwo\nend\nbad\n",
    ),
    (
        "seq 3 | tac | tr '\n' ' '; echo abc | rev; which ls nope; whoami; A=1 printenv A nope; echo $?",
        0,
        "3 2 1 cba\n/bin/ls\nroot\n1\n1\n",
    ),
    (
        "echo hello >f; ln -s f l; stat -c '%n %s %F' f l; basename $(realpath l); realpath nope 2>/dev/null || echo none",
        0,
        "f 6 regular file\nl 1 symbolic link\nf\nnone\n",
    ),
    (
        "head -c 4 /dev/zero | base64; head -c 1000 /dev/urandom | wc -c; [ -e /dev/null ] && echo there >/dev/null; echo $?",
        0,
        "AAAAAA==\n1000\n0\n",
    ),
    // archives
    (
        "mkdir t; echo 1 >'t/a\\b'; echo 2 >t/z; tar cf - t | tar tf -; cd t; tar cf - ../t/z . | tar tf -",
        0,
        "t/\nt/a\\b\nt/z\nt/z\n./\n./a\\b\n./z\n",
    ),
    (
        "n=$(printf 'a\\\\b%0150d' 1); echo x >\"$n\"; ln -s \"$n\" l; tar cf x l \"$n\"; rm l \"$n\"; tar xf x; cat l; ls | wc -l",
        0,
        "x\n3\n",
    ),
    ("mkdir t; ln -s nope t/l; echo 2 >t/z; tar chf x nope t; echo $?; tar tf x", 0, "2\nt/\nt/z\n"),
    // what is written is there when somebody looks
    ("{ echo a; cat f; echo b; } >f 2>&1; sort f; exec 2>g; nothing; grep -c found g", 0, "a\na\nb\n1\n"),
    (
        "i=0; while [ $i -lt 3 ]; do echo $i; i=$((i+1)); [ -s f ] && echo seen; done >f; cat f",
        0,
        "0\nseen\n1\nseen\n2\nseen\n",
    ),
    ("echo a >>f; echo b >>f; echo c | tee -a f >g; cat f g; seq 10000 >h; wc -c <h", 0, "a\nb\nc\nc\n48894\n"),
    (
        "echo x >/dev/full; echo $?; { echo y; echo z; } >/dev/full || echo full; seq 9999 >/dev/full || echo too",
        0,
        "1\nfull\ntoo\n",
    ),
    // commands that are pulled
    (
        "yes | head -n 2; yes a b | tr a-z A-Z | sed 's/B/&&/' | grep -v x | cut -d ' ' -f 2 | head -n 2",
        0,
        "y\ny\nBB\nBB\n",
    ),
    ("seq 9999999 | grep 5000 | head -n 2; cat /dev/zero | head -c 17000000 | wc -c", 0, "5000\n15000\n17000000\n"),
    (
        "seq 3 >f; tail -n 1 -f f | head -n 1; cat nope f 2>/dev/null | tail -n 1; seq 2 | cat - f | wc -l",
        0,
        "3\n3\n5\n",
    ),
    (
        "grep() { echo mine; }; echo x | grep y | cat; echo a | grep '[' 2>/dev/null | cat; echo $?",
        0,
        "mine\nmine\n0\n",
    ),
    (
        "set -- 3; x=1; seq $1 | sed -n \"$x p\" | cat; seq $((x=x+1)) | tail -n 1; seq 2 | head -c 2; echo",
        0,
        "1\n2\n1\n\n",
    ),
    // awk
    (
        "printf 'a 1\\nb 2\\nc 3\\n' >f; awk '{print $2}' f | tr '\\n' ' '; awk '/b/ {print NR, $1 \"x\"}' f; awk 'END {print NR, $0}' f",
        0,
        "1 2 3 2 bx\n3 c 3\n",
    ),
    (
        "printf 'x:7\\ny:8\\nx:1\\n' >f; awk -F: '{s[$1] += $2} END {for (k in s) print k, s[k]}' f; awk -F: -v m=7 '$2 > m' f",
        0,
        "x 8\ny 8\ny:8\n",
    ),
    ("seq 5 | awk 'NR==2,NR==3 {next} $1 % 2 {n++; print} END {exit n}'; echo $?", 0, "1\n5\n2\n"),
    (
        "printf 'a\\nb\\na\\n' | awk '!seen[$0]++'; awk 'BEGIN {printf \"%05.1f|%-3s|%d%%\\n\", 3.14159, \"x\", 42}'",
        0,
        "a\nb\n003.1|x  |42%\n",
    ),
    (
        "echo 'one two three' | awk '{$2 = \"\"; NF = 2; print; print toupper(substr($1, 1, 1)) substr($1, 2), length, index($0, \"e\")}'",
        0,
        "one \nOne 4 3\n",
    ),
    (
        "echo a-b-c | awk '{n = split($0, p, \"-\"); for (i = n; i > 0; i--) printf \"%s%s\", p[i], (i > 1 ? \"+\" : \"\\n\"); gsub(/-/, \"<&>\"); print}'",
        0,
        "c+b+a\na<->b<->c\n",
    ),
    (
        "awk 'BEGIN { while ((\"seq 3\" | getline x) > 0) s = s x; print s > \"f\"; close(\"f\"); getline y < \"f\"; print y + 1; print 2 | \"sort\"; print 1 | \"sort\" }'",
        0,
        "124\n1\n2\n",
    ),
    (
        "awk 'BEGIN { if (match(\"foobar\", /o+/)) print RSTART, RLENGTH; print 1/3, 2^10, 7%3, -3 \"\" 4; print (\"a\" < \"b\") (10 < 9) }'",
        0,
        "2 2\n0.333333 1024 1 -34\n10\n",
    ),
    (
        "printf 'a b\\nc\\n\\nd\\n' | awk -v RS= '{print NF \":\" $1}'; printf '1;2;3' | awk 'BEGIN {RS = \";\"} {s += $1} END {print s}'",
        0,
        "3:a\n1:d\n6\n",
    ),
    (
        "awk '{print' 2>&1; awk 'BEGIN {f()}' 2>&1; awk 'BEGIN {print 1/0}' 2>&1; echo $?",
        0,
        "awk: syntax error: found the end of the program where a value was expected\nawk: there is no function `f`\nawk: division by zero\n2\n",
    ),
    // bytes
    (
        "printf 'AB\\n' | hexdump -C; printf 'abc' | hexdump; head -c 64 /dev/zero | hexdump | wc -l",
        0,
        "00000000  41 42 0a                                          |AB.|\n00000003\n0000000 6261 0063\n0000003\n3\n",
    ),
    // what cannot be
    (
        "echo x >nope/f; echo $?; { echo x >nope/f; cat <nope; } 2>&1",
        1,
        "1\nsh: can't create nope/f: No such file or directory\nsh: can't open nope: No such file or directory\n",
    ),
    ("sed 's/a' ; sed x; sed '1,s/a/b/'; echo $?", 0, "1\n"),
    ("sleep 1 &", 2, ""),
    ("if true; then", 2, ""),
    ("echo 'open", 2, ""),
    (")", 2, ""),
    ("f() { f; }; f; echo never", 1, ""),
];

#[test]
fn scripts_do_what_a_shell_does() {
    let mut wrong = Vec::new();
    for (script, code, expected) in SCRIPTS {
        let dir = tempfile::tempdir().unwrap();
        let (found, out, err) = run(dir.path(), "sh", &["-c", script], b"");
        if (found, out.as_str()) != (*code, *expected) {
            wrong.push(format!("{script}\n  expected {code} {expected:?}\n  found    {found} {out:?}\n  {err}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_script_comes_line_by_line_and_what_follows_a_command_is_its_input() {
    let dir = tempfile::tempdir().unwrap();
    let (code, out, _) = run(dir.path(), "sh", &[], b"read x\nline\nif true\nthen echo $x\nfi\nexit 5\necho never\n");
    assert_eq!((code, out.as_str()), (5, "line\n"));
}

#[test]
fn tar_puts_in_and_takes_out_what_kubectl_cp_sends() {
    let dir = tempfile::tempdir().unwrap();
    let text = "mkdir -p a/b/deep; echo one >a/f; echo two >a/b/g; ln -s f a/l; tar cf - a";
    let ((stdout, out), (stderr, _)) = (Output::kept(), Output::kept());
    let path = dir.path().display().to_string();
    let mut cx = Cx {
        called: "sh".to_owned(),
        stdin: Input::bytes(Vec::new()),
        stdout,
        stderr,
        dir: path.clone(),
        env: BTreeMap::new(),
    };
    assert_eq!(applets::run(&mut cx, "sh", &["-c".to_owned(), text.to_owned()]), 0);
    let archive = out.take();
    for args in [
        &["xmf", "-", "-C", "to"][..],
        &["--no-same-permissions", "--no-same-owner", "-xmf", "-", "-C", "to"],
        &["-x", "-C", "to"],
    ] {
        run(dir.path(), "sh", &["-c", "rm -rf to; mkdir to"], b"");
        let (code, _, err) = run(dir.path(), "tar", args, &archive);
        assert_eq!(code, 0, "{err}");
        let (_, found, _) = run(dir.path(), "sh", &["-c", "cd to; find .; cat a/f a/b/g a/l"], b"");
        assert_eq!(found, ".\n./a\n./a/b\n./a/b/deep\n./a/b/g\n./a/f\n./a/l\none\ntwo\none\n");
    }
    let (_, names, _) = run(dir.path(), "tar", &["tf", "-"], &archive);
    assert_eq!(names, "a/\na/b/\na/b/deep/\na/b/g\na/f\na/l\n");
    // From the root, names lose it.
    let whole = format!("tar cf x {path}/a/f; tar tf x");
    let (_, names, _) = run(dir.path(), "sh", &["-c", &whole], b"");
    assert_eq!(names, format!("{}/a/f\n", path.trim_start_matches('/')));
}

#[test]
fn tar_takes_out_links_and_nothing_leads_out() {
    use tar::EntryType::{Link, Regular, Symlink};
    // What the archive has, and what is complained about.
    let members = [
        (Regular, "hl/a", "", ""),
        (Link, "hl/b", "hl/a", ""),
        (Link, "hl/b", "hl/b", ""),
        (Symlink, "up", "..", ""),
        (Link, "up-too", "up", ""),
        (Regular, "../evil", "", "../evil: left out, for it leads out of the directory"),
        (Regular, "up/evil", "", "up/evil: left out, for it leads out of the directory"),
        (Regular, "up/new/evil", "", "up/new/evil: left out, for it leads out of the directory"),
        (Link, "c", "../secret", "../secret: left out, for it leads out of the directory"),
        (Link, "c", "up/secret", "up/secret: left out, for it leads out of the directory"),
        (Link, "c", "hl", "c: left out, for it is a hard link to a directory"),
        (Link, "c", "nope", "c: a link to nope: No such file or directory"),
        (Regular, "z", "", ""),
    ];
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, name, target, _) in members {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_entry_type(kind);
        header.set_size(if kind == Regular { 1 } else { 0 });
        header.set_cksum();
        builder.append(&header, if kind == Regular { &b"x"[..] } else { b"" }).unwrap();
    }
    let archive = builder.into_inner().unwrap();
    let dir = tempfile::tempdir().unwrap();
    run(dir.path(), "sh", &["-c", "mkdir to; echo secret >secret"], b"");
    // The second time, everything is there already.
    for _ in 0..2 {
        let (code, _, err) = run(dir.path(), "tar", &["xf", "-", "-C", "to"], &archive);
        let complaints: Vec<&str> = err.lines().filter_map(|line| line.strip_prefix("tar: ")).collect();
        let expected: Vec<&str> = members.iter().map(|member| member.3).filter(|said| !said.is_empty()).collect();
        assert_eq!((code, complaints), (2, expected));
        // What is written to one name of a file is read by the other.
        let look = "ls; cd to; find .; readlink up-too; echo y >>hl/a; cat hl/b";
        let (_, found, _) = run(dir.path(), "sh", &["-c", look], b"");
        assert_eq!(found, "secret\nto\n.\n./hl\n./hl/a\n./hl/b\n./up\n./up-too\n./z\n..\nxy\n");
    }
}

#[test]
fn a_pipeline_that_would_lose_something_fails() {
    let dir = tempfile::tempdir().unwrap();
    let endless = "while :; do printf '%0100000d' 1 || break; done";
    for (script, expected) in [(format!("{endless} | wc -c"), 1), (format!("x=$({endless}); exit $?"), 1)] {
        let (code, out, err) = run(dir.path(), "sh", &["-c", &script], b"");
        assert!(code == expected && err.contains("16 MiB") && out.is_empty(), "{script}: {code} {out}{err}");
    }
}

/// The answer to a question: an alias and its address, or that they do not fit.
fn dns_answer(question: &[u8], fits: bool) -> Vec<u8> {
    let question = Message::from_octets(question).unwrap();
    let mut answer = MessageBuilder::new_bytes().start_answer(&question, Rcode::NOERROR).unwrap();
    answer.header_mut().set_tc(!fits);
    if fits {
        let [owner, alias]: [Name<Bytes>; 2] = ["www.test", "web.test"].map(|name| name.parse().unwrap());
        answer.push((&owner, Ttl::from_secs(5), Cname::new(&alias))).unwrap();
        answer.push((&alias, Ttl::from_secs(5), A::new([192, 0, 2, 1].into()))).unwrap();
    }
    answer.finish().to_vec()
}

#[test]
fn dig_asks_again_by_tcp_for_what_does_not_fit_a_datagram() {
    let dir = tempfile::tempdir().unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let port = udp.local_addr().unwrap().port();
    let tcp = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let server = std::thread::spawn(move || {
        let mut buffer = [0; 512];
        let (length, client) = udp.recv_from(&mut buffer).unwrap();
        udp.send_to(&dns_answer(&buffer[..length], false), client).unwrap();
        let (mut stream, _) = tcp.accept().unwrap();
        let mut length = [0; 2];
        stream.read_exact(&mut length).unwrap();
        let mut question = vec![0; usize::from(u16::from_be_bytes(length))];
        stream.read_exact(&mut question).unwrap();
        let answer = dns_answer(&question, true);
        stream.write_all(&[&u16::try_from(answer.len()).unwrap().to_be_bytes()[..], &answer].concat()).unwrap();
    });
    let args = ["@127.0.0.1", "-p", &port.to_string(), "+noall", "+answer", "www.test"];
    let (code, out, err) = run(dir.path(), "dig", &args, b"");
    assert_eq!((code, err.as_str()), (0, ""));
    assert_eq!(out, "www.test.\t\t5\tIN\tCNAME\tweb.test.\nweb.test.\t\t5\tIN\tA\t192.0.2.1\n");
    server.join().unwrap();
    let (code, out, err) = run(dir.path(), "dig", &args, b"");
    assert!(code == 9 && out.is_empty() && err.contains("communications error to 127.0.0.1#"), "{code} {out}{err}");
}

#[test]
fn the_list_of_applets_is_complete() {
    assert_eq!(applets::names(), dhow_toolbox::APPLETS);
}
