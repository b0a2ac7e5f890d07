use super::*;

/// Plays turns that alternate between client and server, in pieces of `size` bytes.
fn observe(script: &str, size: usize) -> String {
    let script = script.replace("$GET", "GET / HTTP/1.1~Host: a~~").replace("$OK", "HTTP/1.1 200 OK~$LEN 2~~ok");
    let script = script.replace("$LEN", "Content-Length:").replace("$CHUNKED", "transfer-encoding: Chunked~~");
    let script = script.replace("$LONG", &"0".repeat(200)).replace('~', "\r\n");
    let (mut observer, mut events) = (Observer::default(), Vec::new());
    let mut note = |event| {
        events.push(if let Event::Response(status) = event { status.to_string() } else { format!("{event:?}") });
    };
    for (turn, bytes) in script.split('|').enumerate() {
        for piece in bytes.as_bytes().chunks(size) {
            match turn % 2 {
                0 => observer.handle_received(piece, &mut note),
                _ => observer.handle_sent(piece, &mut note),
            }
        }
    }
    events.extend(observer.owes_response().then(|| "owes".to_owned()));
    events.join(" ")
}

#[test]
fn exchanges_are_followed_however_their_bytes_are_split() {
    for (script, expected) in [
        ("$GET|$OK|~$GET|HTTP/1.1 503~$LEN 0~~", "Request 200 Idle Request 503 Idle"),
        ("GET /$LONG HTTP/1.0\nCookie: $LONG\n\n|HTTP/1.0 200 $LONG\n$LEN 0\n\n", "Request 200 Idle"),
        (
            "$GETHEAD / HTTP/1.1~~$GET|$OKHTTP/1.1 404 ~$LEN 9~~$OK",
            "Request Request Request 200 Complete 404 Complete 200 Idle",
        ),
        ("$GET|HTTP/1.1 304 ~$LEN 9~~|$GET|HTTP/1.1 204 ~~", "Request 304 Idle Request 204 Idle"),
        ("PUT / HTTP/1.1~$LEN 2~~|HTTP/1.1 100 Continue~~|hi|HTTP/1.1 103 ~~$OK", "Request 200 Idle"),
        ("PUT / HTTP/1.1~$LEN 2~~|HTTP/1.1 413 ~$LEN 0~~|hi$GET|$OK", "Request 413 Idle Request 200 Idle"),
        // Bodies that look like messages.
        ("$GET$GET|HTTP/1.1 200 ~$LEN 16~~HTTP/1.1 500~~$OK", "Request Request 200 Complete 200 Idle"),
        ("$GET|HTTP/1.1 200 ~$CHUNKED10;a=$LONG~HTTP/1.1 500~~~0~A: b~~", "Request 200 Idle"),
        ("$GET$GET|HTTP/1.0 200 ~~HTTP/1.1 500~~", "Request Request 200"),
        ("PUT / HTTP/1.1~$CHUNKED1B~$GET~0~~|$OK", "Request 200 Idle"),
        ("$GET|HTTP/1.1 101 ~~HTTP/1.1 500~~|$GET|HTTP/1.1 500~~", "Request 101"),
        // What a server that closes now would drop.
        ("$GET", "Request owes"),
        ("$GET|$OK|$GET|HTTP/1.1 100 ~~", "Request 200 Idle Request owes"),
        ("$GET$GET|$OK", "Request Request 200 Complete"),
        ("GET / HTTP/1.1~Ho", "Request"),
        ("PUT / HTTP/1.1~$LEN 2~~h", "Request owes"),
        // Other protocols.
        ("\x16\x03\x01", "Opaque"),
        ("PRI * HTTP/2.0~~SM~~", "Opaque"),
        ("GET key~|HTTP/1.1 500~~", "Opaque"),
        ("|220 ready|$GET|HTTP/1.1 500~~", "Opaque"),
        ("CONNECT a:1 HTTP/1.1~~|HTTP/1.1 200~~", "Opaque"),
        ("$GET|-ERR", "Request Opaque"),
        ("$GET|$GET", "Request Opaque"),
        // Doubtful framing.
        ("$GET|$OKHTTP/1.1 500~~", "Request 200 Idle Opaque"),
        ("$GET|HTTP/1.1 5000~~", "Request Opaque"),
        ("PUT / HTTP/1.1~$LEN 2~$CHUNKED", "Request Opaque"),
        ("PUT / HTTP/1.1~$LEN 2~ 3~~", "Request Opaque"),
        ("PUT / HTTP/1.1~$LEN -1~~", "Request Opaque"),
        ("PUT / HTTP/1.1~$LEN 99999999999999999999~~", "Request Opaque"),
        ("PUT / HTTP/1.1~$LEN $LONG1$LONG~~", "Request Opaque"),
        ("PUT / HTTP/1.1~$CHUNKED1~ab~", "Request Opaque"),
    ] {
        for size in (1..70).chain([usize::MAX]) {
            assert_eq!(observe(script, size), expected, "{script:?} in pieces of {size}");
        }
    }
}

#[test]
fn only_a_head_request_limits_the_depth_of_a_pipeline() {
    assert!(observe(&format!("{}|{}", "$GET".repeat(500), "$OK".repeat(500)), 4096).ends_with("200 Idle"));
    assert!(observe(&format!("{}HEAD / HTTP/1.1~~", "$GET".repeat(64)), 4096).ends_with("Request Opaque"));
}
