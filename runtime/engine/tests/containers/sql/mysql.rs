//! Tests Spin's MySQL interfaces.

use dhow_runtime_contract::ContainerSpec;
use dhow_testing::{Server, ServerKind, ServerOptions};

use super::{Client, LONG_AGE, allowing, scripted_server, with_ca, with_env};
use crate::rig::{Net, memory_limit};

const URL: (&str, &str) = ("DATABASE_URL", "mysql://dhow:secret@db/dhow");
/// A connection that is merely closed does not stop this statement.
const SPIN: &str = "query SELECT BENCHMARK(1e11, SLEEP(0.01) + MD5(RAND()))";
const SPINNERS: &str = "count SELECT 1 FROM information_schema.processlist WHERE info LIKE 'SELECT BENCHMARK%'";

#[tokio::test]
async fn every_interface_passes_its_values_both_ways() {
    let options = ServerOptions { config: "max-allowed-packet = 64M", ..ServerOptions::default() };
    let Some(server) = Server::start_with(ServerKind::MariaDb, options) else { return };
    let net = Net::new();
    let _db = net.forward("db", 3306, server.port());
    let row = "[Int8(-128), Uint8(255), Int16(-2), Uint16(65535), Int32(-3), Uint32(4294967295), Int64(-4), \
               Uint64(18446744073709551615), Floating32(0.1), Floating64(0.2), Str(\"⛵🌊\"), Binary([0, 255]), DbNull]";
    let rows = format!("[{row}, {row}]");
    for (pod, interface) in [(2, "mysql2"), (3, "mysql3")] {
        let create = "execute CREATE TABLE t (a TINYINT, b TINYINT UNSIGNED, c SMALLINT, d SMALLINT UNSIGNED, \
                      e MEDIUMINT, f INT UNSIGNED, g BIGINT, h BIGINT UNSIGNED, i FLOAT, j DOUBLE, k TEXT, l BLOB, m DATE)";
        let insert = "execute INSERT INTO t VALUES \
                      (-128, 255, -2, 65535, -3, 4294967295, -4, 18446744073709551615, 0.1, 0.2, '⛵🌊', x'00ff', NULL)";
        let steps = [
            (create, "()"),
            (insert, "()"),
            ("query SELECT * FROM t", row),
            ("execute-with INSERT INTO t VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", "()"),
            ("query SELECT * FROM t", &rows),
            ("columns SELECT k, m FROM t", r#"Str }, Column { name: "m", data-type: Other }]"#),
            ("query SELECT NOW() FROM t", "use `CAST(... AS CHAR)`"),
            ("query SELECT ?", "takes 1 parameters, but 0 were given"),
            ("query SELECT nothing", "ERROR 1054 (42S22): Unknown column"),
            ("execute LOAD DATA LOCAL INFILE 'file' INTO TABLE t", "QueryFailed(\"ERROR"),
            ("query CALL p", "ERROR 1305"),
            ("execute CREATE PROCEDURE p() BEGIN SELECT 'first'; SELECT 'second'; END", "()"),
            ("query CALL p", r#"[[Str("first")]]"#),
            ("with SELECT CONCAT(:name, '!')", r#"[[Str("first!")]]"#),
            ("execute DROP PROCEDURE p", "()"),
            ("execute DROP TABLE t", "()"),
        ];
        Client::start(&net, pod, interface, with_env(&[URL])).await.check(&steps).await;
    }
    let steps = [
        // This value needs two packets in each direction.
        ("count SELECT REPEAT('x', 17000000)", "1"),
        ("with SELECT LENGTH(?)", "(17000000)"),
    ];
    Client::start(&net, 4, "mysql2", with_env(&[URL])).await.check(&steps).await;
    let steps = [("query SELECT 'a'", r#"[[Str("a")]]"#), ("execute DO 1", "()"), ("query NO", "QueryFailed(")];
    Client::start(&net, 5, "mysql1", with_env(&[URL])).await.check(&steps).await;
}

#[tokio::test]
async fn a_connection_is_reused_without_its_session_and_replaced_when_it_breaks() {
    let options = ServerOptions { config: "character-set-server = latin1", ..ServerOptions::default() };
    let Some(mut server) = Server::start_with(ServerKind::MariaDb, options) else { return };
    let net = Net::new();
    let db = net.forward("db", 3306, server.port());
    let client = Client::start(&net, 2, "mysql2", with_env(&[URL, LONG_AGE])).await;
    let leave = [
        ("execute CREATE TABLE t (id INT)", "()"),
        ("execute CREATE TEMPORARY TABLE scratch (id INT)", "()"),
        ("execute SET @left = 'left', autocommit = 0, NAMES latin1", "()"),
        ("execute DO GET_LOCK('lock', 0)", "()"),
        ("execute INSERT INTO t VALUES (1)", "()"),
    ];
    client.check(&leave).await;
    let find = [
        ("count SELECT * FROM t", "0"),
        ("query SELECT * FROM scratch", "doesn't exist"),
        ("query SELECT @left, IS_USED_LOCK('lock')", "[[DbNull, DbNull]]"),
        ("query SELECT @@character_set_client", "utf8mb4"),
        ("execute USE mysql", "()"),
    ];
    client.check(&find).await;
    assert_eq!(db.connections(), 1);
    client.check(&[("query SELECT DATABASE()", r#"Str("dhow")"#)]).await;

    client
        .check(&[("execute CREATE USER app", "()"), ("execute CREATE USER brief WITH MAX_STATEMENT_TIME 77", "()")])
        .await;
    client.check_repeatedly("mysql://brief@db", "query SELECT @@max_statement_time", "(77.0)").await;
    client.check(&[(r#"execute SET GLOBAL init_connect = 'SET time_zone = "+09:00"; SET @a = "a"'"#, "()")]).await;
    client.check_repeatedly("mysql://app@db", "query SELECT CONCAT(@@time_zone, @a)", "+09:00a").await;
    client.check(&[(r#"execute SET GLOBAL init_connect = 'SET @a = "b"'"#, "()")]).await;
    client.check_repeatedly("mysql://app@db", "query SELECT @a", r#"Str("b")"#).await;
    assert!(!server.log().contains("Aborted connection"), "{}", server.log());

    Client::start(&net, 3, "mysql3", with_env(&[URL])).await.check_canceled_by_kill(&client, SPIN, SPINNERS).await;
    let limited = || ContainerSpec { bounds: memory_limit(16 << 20), ..with_env(&[URL]) };
    let large = "count SELECT REPEAT('x', 20000) FROM seq_1_to_1000";
    Client::start(&net, 4, "mysql2", limited()).await.check(&[(large, "fit in the container's memory")]).await;
    Client::start(&net, 5, "mysql3", limited()).await.check(&[(large, "1000")]).await;

    let names = format!("query SELECT {}", ":a".repeat(300_000));
    Client::start(&net, 7, "mysql2", limited()).await.check(&[(names.as_str(), "fit in the container's memory")]).await;

    server.stop();
    let other = Client::start(&net, 9, "mysql2", with_env(&[URL])).await;
    other.check(&[("query SELECT 1", "ConnectionFailed(")]).await;
    server.restart();
    // The pool still has the connection to the old process.
    client.check(&[("count SELECT * FROM t", "0")]).await;
    client.check_switchover(&net.forward("standby", 3306, server.port())).await;
    net.point("db", &db);
    net.deny_ingress("db");
    let denied = Client::start(&net, 6, "mysql2", with_env(&[URL])).await;
    denied.check(&[("query SELECT 1", "connecting to `db:3306`")]).await;
}

#[tokio::test]
async fn addresses_are_checked_and_certificates_verified() {
    let options = ServerOptions { tls_name: Some("db"), ..ServerOptions::default() };
    let Some(server) = Server::start_with(ServerKind::MariaDb, options) else { return };
    let net = Net::new();
    let _services = ["db", "alias"].map(|name| net.forward(name, 3306, server.port()));
    let trusting = Client::start(&net, 2, "mysql2", with_ca(&server, &[("SSL_CERT_FILE", "/data/ca.crt")])).await;
    for (address, expected) in [
        ("mysql://dhow:secret@db?ssl-mode=REQUIRED", "Str(\"TLSv1."),
        ("mysql://dhow:secret@db", "Str(\"\")"),
        ("mysql://dhow:secret@alias?ssl-mode=REQUIRED", "not valid for name"),
        ("mysql://dhow:secret@alias?ssl-mode=REQUIRED&verify_identity=false", "not valid for name"),
        ("mysql://dhow:secret@db?verify_ca=true&built_in_roots=false", "Str(\"TLSv1."),
        ("mysql://dhow:wrong@db", "Access denied"),
        ("mysql://dhow:secret@db/nothing", "Unknown database"),
    ] {
        let output = trusting.run_with(&[("address", address)], "query SHOW STATUS LIKE 'Ssl_version'").await;
        assert!(output.contains(expected), "{address}: {output}");
    }
    let update = "execute CREATE TEMPORARY TABLE t SELECT 1 a\nexecute UPDATE t SET a = 1\nquery SELECT ROW_COUNT()";
    for (option, script, expected) in [
        ("client_found_rows=false", update, "(0)"),
        ("client_found_rows=true", update, "(1)"),
        ("max_allowed_packet=2000", "count SELECT REPEAT('x', 2000)", "exceeds `max_allowed_packet=2000`"),
    ] {
        let output = trusting.run_with(&[("address", &format!("{}?{option}", URL.1))], script).await;
        assert!(output.contains(expected), "{option}: {output}");
    }
    let spin = Client::start(&net, 3, "mysql2", allowing("mysql://db")).await;
    spin.check_addresses(&[
        ("mysql://dhow:secret@db", "Str(\"ok\")"),
        ("mysql://dhow:secret@db?ssl-mode=REQUIRED", "the TLS handshake with `db` failed"),
        ("mysql://dhow:secret@db?ssl-mode=REQUIRED&built_in_roots=false", "`SSL_CERT_FILE`"),
        ("mysql://dhow:secret@alias", "is not in the component's `allowed_outbound_hosts`"),
    ])
    .await;
}

#[tokio::test]
async fn a_hostile_server_causes_an_error() {
    let packet = |payload: &[u8]| [&(payload.len() as u32).to_le_bytes(), payload].concat();
    // Protocol 4.1 with authentication plugins, and without TLS.
    let flags = b"\0\0\x82\x2d\0\0\x08\0\x15\0\0\0\0\0\0\0\0\0\0";
    let greeting =
        packet(&[&b"\x0a8.0.0\0\x01\0\0\0nonce---"[..], flags, b"nonce-------\0caching_sha2_password\0"].concat());
    let (ok, full_authentication) = (packet(b"\0\0\0\0\0\0\0"), packet(b"\x01\x04"));
    let key = packet(b"\x01-----BEGIN PUBLIC KEY-----\nMIQ=\n-----END PUBLIC KEY-----\n");
    let cases = [
        ("", vec![ok.clone(), packet(b"\xfbfile")], "LOAD DATA LOCAL is not supported"),
        ("", vec![ok, b"\xff\xff\xff\0".to_vec()], "fit in the container's memory"),
        ("", vec![full_authentication, key], "RSA key is not supported"),
        ("", vec![packet(b"\xfemysql_clear_password\0")], "needs `enable_cleartext_plugin=true`"),
        ("?ssl-mode=REQUIRED", vec![], "does not offer TLS"),
    ];
    let net = Net::new();
    let client =
        Client::start(&net, 2, "mysql2", ContainerSpec { bounds: memory_limit(12 << 20), ..with_env(&[]) }).await;
    for (index, (options, replies, expected)) in cases.into_iter().enumerate() {
        let ((port, _task), name) = (scripted_server(greeting.clone(), replies).await, format!("db{index}"));
        let _db = net.forward(&name, 3306, port);
        client.check_addresses(&[(&format!("mysql://u:p@{name}{options}"), expected)]).await;
    }
}
