//! Tests the PostgreSQL interfaces of Spin and wasmCloud.

use dhow_runtime_contract::ContainerSpec;
use dhow_testing::{Server, ServerKind, ServerOptions};

use super::{Client, LONG_AGE, allowing, scripted_server, with_ca, with_env};
use crate::rig::{Net, idle, memory_limit};

const URL: (&str, &str) = ("DATABASE_URL", "postgres://dhow:secret@db/postgres");
const SHORT_TIMEOUT: (&str, &str) = ("DHOW_SQL_TIMEOUT_SECONDS", "3");
const SLEEPERS: &str = "count SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'";

/// A type, a literal, and its value in version 4 of Spin's interface. The older versions have only the first rows.
const SPIN_VALUES: &[(&str, &str, &str)] = &[
    ("bool", "t", "Boolean(true)"),
    ("int2", "-2", "Int16(-2)"),
    ("int4", "-2147483648", "Int32(-2147483648)"),
    ("int8", "9007199254740993", "Int64(9007199254740993)"),
    ("float4", "0.1", "Floating32(0.1)"),
    ("float8", "-Infinity", "Floating64(-inf)"),
    ("varchar", "grüße", "Str(\"grüße\")"),
    ("bytea", "\\x00ff", "Binary([0, 255])"),
    ("date", "0044-03-15 BC", "Date((-43, 3, 15))"),
    ("time", "23:59:58.000001", "Time((23, 59, 58, 1000))"),
    ("timestamp", "1999-12-31 01:02:03.5", "Datetime((1999, 12, 31, 1, 2, 3, 500000000))"),
    ("timestamptz", "2024-02-29 12:00+02", "Datetime((2024, 2, 29, 10, 0, 0, 0))"),
    ("uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "Uuid(\"a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11\")"),
    ("jsonb", "[1, 2]", "Jsonb([91, 49, 44, 50, 93])"),
    ("numeric", "-12345678.00900", "Decimal(\"-12345678.00900\")"),
    ("numeric", "0.00000012", "Decimal(\"0.00000012\")"),
    ("numeric", "1e9", "Decimal(\"1000000000\")"),
    ("numeric", "NaN", "Decimal(\"NaN\")"),
    ("int4range", "[1,5]", "RangeInt32((Some((1, Inclusive)), Some((6, Exclusive))))"),
    ("int8range", "(,5)", "RangeInt64((None, Some((5, Exclusive))))"),
    ("numrange", "(1.5,2]", "RangeDecimal((Some((\"1.5\", Exclusive)), Some((\"2\", Inclusive))))"),
    ("int4[]", "{1,NULL}", "ArrayInt32([Some(1), None])"),
    ("int8[]", "{}", "ArrayInt64([])"),
    ("numeric[]", "{0,0.5}", "ArrayDecimal([Some(\"0\"), Some(\"0.5\")])"),
    ("text[]", r#"{"a,\"\\","NULL"}"#, r#"ArrayStr([Some("a,\"\\"), Some("NULL")])"#),
    ("interval", "1 year -2 days 3 hours", "Interval(Interval { micros: 10800000000, days: -2, months: 12 })"),
];

/// A type, a literal, and the start of its value in wasmCloud's interface. Each is also tested in an array.
const WASMCLOUD_VALUES: &[(&str, &str, &str)] = &[
    ("bool", "t", "Bool(true)"),
    ("int2", "2", "Int2(2)"),
    ("int4", "4", "Int4(4)"),
    ("int8", "8", "Int8(8)"),
    ("int2vector", "1 2", "Int2Vector([1, 2])"),
    ("float4", "-1.5", "Float4((12582912, -23, -1))"),
    ("float8", "1.5", "Float8((6755399441055744, -52, 1))"),
    ("numeric", "1.50", "Numeric(\"1.50\")"),
    ("bit(3)", "101", "Bit((3, [160]))"),
    ("varbit", "111111111", "BitVarying((Some(9), [255, 128]))"),
    ("bytea", "\\x005c", "Bytea([0, 92])"),
    ("char(2)", "ab", "Char((2, [97, 98]))"),
    ("varchar", "a", "Varchar((None, [97]))"),
    ("name", "n", "Name(\"n\")"),
    ("text", "a\"b", r#"Text("a\"b")"#),
    ("xml", "<a/>", "Xml(\"<a/>\")"),
    ("json", "[1,2]", "Json(\"[1,2]\")"),
    ("jsonb", "[1, 2]", "Jsonb(\"[1,2]\")"),
    ("uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "Uuid(\"a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11\")"),
    ("cidr", "10.0.0.0/8", "Cidr(\"10.0.0.0/8\")"),
    ("inet", "10.1.2.3", "Inet(\"10.1.2.3\")"),
    ("macaddr", "01:02:03:04:05:06", "Macaddr(Eui48 { bytes: (1, 2, 3, 4, 5, 6) })"),
    ("macaddr8", "01:02:03:04:05:06:07:08", "Macaddr8(Eui64 { bytes: (1, 2, 3, 4, 5, 6, 7, 8) })"),
    ("point", "(1,2)", "Point(((4503599627370496, -52, 1), (4503599627370496, -51, 1)))"),
    ("box", "(1,2),(3,4)", "Box((((4503599627370496, -52, 1), "),
    ("lseg", "(1,2),(3,4)", "Lseg((((4503599627370496, -52, 1), "),
    ("circle", "<(1,2),3>", "Circle((((4503599627370496, -52, 1), "),
    ("path", "[(1,2),(3,4)]", "Path([((4503599627370496, -52, 1), "),
    ("polygon", "(1,2),(3,4),(5,0)", "Polygon([((4503599627370496, -52, 1), "),
    ("date", "2024-02-29", "Date(Ymd((2024, 2, 29)))"),
    ("date", "-infinity", "Date(NegativeInfinity)"),
    ("time", "01:02:03.000004", "Time(Time { hour: 1, min: 2, sec: 3, micro: 4 })"),
    ("timestamp", "infinity", "Timestamp(Timestamp { date: PositiveInfinity"),
    ("timestamptz", "2024-01-01 00:00+01", "date: Ymd((2023, 12, 31)), time: Time { hour: 23,"),
    ("pg_lsn", "1/A", "PgLsn(4294967306)"),
];

/// Checks that each value is read as expected, and that the server gets the same value when it is a parameter.
async fn check_values(client: &Client<'_>, values: &[(&str, &str, &str)]) {
    let mut steps = Vec::new();
    for (ty, literal, expected) in values {
        let value = format!("'{literal}'::{ty}");
        steps.push((format!("query SELECT {value}"), *expected));
        steps.push((format!("with SELECT $1::{ty}::text = {value}::text"), "(true)"));
        if client.interface.starts_with("wasmcloud") && *ty != "int2vector" {
            steps.push((format!("query SELECT ARRAY[{value}, {value}]"), "Array(["));
            steps.push((format!("with SELECT $1::{ty}[]::text = ARRAY[{value}, {value}]::text"), "(true)"));
        }
    }
    client.check(&steps.iter().map(|(step, expected)| (step.as_str(), *expected)).collect::<Vec<_>>()).await;
}

#[tokio::test]
async fn every_interface_passes_its_values_both_ways() {
    let options = ServerOptions { config: "timezone = 'Asia/Tokyo'", ..ServerOptions::default() };
    let Some(server) = Server::start_with(ServerKind::Postgres, options) else { return };
    let net = Net::new();
    let _db = net.forward("db", 5432, server.port());
    let client = async |pod, interface| Client::start(&net, pod, interface, with_env(&[URL])).await;

    let pg42 = client(2, "pg42").await;
    check_values(&pg42, SPIN_VALUES).await;
    pg42.check(&[
        ("execute CREATE TYPE mood AS ENUM ('ok')", "0"),
        ("execute CREATE TABLE t (id int PRIMARY KEY, mood mood)", "0"),
        ("execute CREATE EXTENSION hstore", "0"),
        ("execute INSERT INTO t VALUES (1, 'ok'), (2, NULL)", "2"),
        ("query SELECT * FROM t", "[[Int32(1), Unsupported([111, 107])], [Int32(2), DbNull]]"),
        ("execute-with UPDATE t SET mood = $2 WHERE id < $1", "1"),
        ("columns SELECT * FROM t WHERE false", r#"Int32 }, Column { name: "mood", data-type: Other("mood") }]"#),
        ("execute INSERT INTO t VALUES (1)", r#"code: "23505""#),
        ("query INSERT INTO t VALUES (1)", r#"("constraint", "t_pkey")"#),
        ("query SELECT nothing", r#"code: "42703""#),
        ("query SELECT 1 / (2 - n) FROM generate_series(1, 3) n", "[[Int32(1)]] then QueryFailed"),
        ("query SELECT 'infinity'::date FROM t", "ValueConversionFailed(\"column `date` of type `date`: infinity"),
        ("query SELECT count(*) FROM t", "[[Int64(2)]]"),
        ("query SELECT 'hi'::bytea", "Binary("),
        ("with SELECT $1::varchar", r#"Str("hi")"#),
        ("execute COPY t FROM STDIN", "COPY with STDIN or STDOUT is not supported"),
    ])
    .await;

    check_values(&client(3, "pg2").await, &SPIN_VALUES[..8]).await;
    check_values(&client(4, "pg3").await, &SPIN_VALUES[..12]).await;
    for (pod, interface, uuid) in [(5, "pg1", "Unsupported"), (6, "pg3", "Unsupported"), (7, "pg4", "Uuid(")] {
        let steps = [
            ("query SELECT gen_random_uuid()", uuid),
            ("query SELECT 2", "[[Int32(2)]]"),
            ("execute-with UPDATE t SET mood = NULL WHERE id <= $1", "2"),
            ("query SELECT nothing", "42703: column"),
        ];
        client(pod, interface).await.check(&steps).await;
    }
    assert_eq!(
        client(8, "pg-parameters").await.run(r#"SELECT $1::"char"::text, $2::timestamptz"#).await,
        "([[Str(\"A\"), Datetime((1970, 1, 2, 0, 0, 1, 0))]], \
         Err(ValueConversionFailed(\"PostgreSQL has no unsigned integers\")))"
    );

    for (pod, interface) in [(9, "wasmcloud1"), (10, "wasmcloud2")] {
        let client = client(pod, interface).await;
        check_values(&client, WASMCLOUD_VALUES).await;
        let steps = [
            ("query SELECT 'a=>NULL'::hstore", r#"[[Hstore([("a", None)])]]"#),
            ("with SELECT $1::hstore ? 'a', NULL", "[[Bool(true), Null]]"),
            ("columns SELECT 1 AS a, 2 AS b", r#"["a", "b"]"#),
            ("execute-with UPDATE t SET mood = NULL WHERE id IN ($1, $2)", "2"),
            ("execute UPDATE nothing SET a = 1", "42P01"),
            ("query SELECT 'ok'::mood", "cast the column to `text`"),
            ("batch CREATE TABLE IF NOT EXISTS texts (one varchar, many text[])", "()"),
            ("query SELECT 'hi'::bytea", "Bytea("),
            ("with INSERT INTO texts VALUES ($1) RETURNING one::text", r#"Text("hi")"#),
            ("query SELECT ARRAY['hi'::bytea]", "ByteaArray("),
            ("with INSERT INTO texts (many) VALUES ($1)", "42804"),
            ("query SELECT '{}'::bytea[]", "ByteaArray([])"),
            ("with SELECT $1 = '{}'::bytea[]", "(true)"),
            // The statements of a transaction share a connection.
            ("batch BEGIN; DELETE FROM t", "()"),
            ("count SELECT FROM t", "0"),
            ("query ROLLBACK", "[]"),
            ("count SELECT FROM t", "2"),
            ("batch BEGIN; DELETE FROM t", "()"),
        ];
        client.check(&steps).await;
        idle(&client.container).await;
        client.check(&[("count SELECT FROM t FOR UPDATE", "2")]).await;
    }
    client(11, "wasmcloud1").await.check(&[("token SELECT 1", "UnknownPreparedQuery")]).await;
    Client::start(&net, 12, "wasmcloud1", with_env(&[])).await.check(&[("query SELECT 1", "set DATABASE_URL")]).await;
}

#[tokio::test]
async fn a_connection_is_reused_without_its_session_and_replaced_when_it_breaks() {
    let Some(mut server) = Server::start(ServerKind::Postgres) else { return };
    let net = Net::new();
    let db = net.forward("db", 5432, server.port());
    let client = Client::start(&net, 2, "pg4", with_env(&[URL, LONG_AGE])).await;
    let leave = [
        ("execute CREATE TABLE t (id int)", "0"),
        ("execute CREATE TEMP TABLE temporary ()", "0"),
        ("execute SET application_name = 'left'", "0"),
        ("execute PREPARE p AS SELECT 1", "0"),
        ("execute SELECT pg_advisory_lock(1)", "1"),
        ("execute BEGIN", "0"),
        ("execute INSERT INTO t VALUES (1)", "1"),
    ];
    client.check(&leave).await;
    let find = [
        ("count SELECT FROM t", "0"),
        ("query SELECT FROM temporary", "does not exist"),
        ("query SHOW application_name", r#"Str("")"#),
        ("execute EXECUTE p", "does not exist"),
        ("count SELECT FROM pg_locks WHERE locktype = 'advisory'", "0"),
    ];
    client.check(&find).await;
    assert_eq!(db.connections(), 1);

    // A small result does not occupy the connection, and a dropped one is read to its end.
    let streaming = Client::start(&net, 3, "pg42", with_env(&[URL, LONG_AGE])).await;
    for _ in 0..2 {
        let steps = [
            ("keep SELECT generate_series(1, 100)", "kept"),
            ("first SELECT generate_series(1, 30000)", "[[Int32(1)]]"),
            ("query SELECT 7", "[[Int32(7)]]"),
        ];
        streaming.check(&steps).await;
    }
    assert_eq!(db.connections(), 2);
    streaming.check(&[("keep SELECT repeat('x', 9999), generate_series(1, 1e12)", "kept")]).await;
    client
        .wait_for("count SELECT FROM pg_stat_activity WHERE state = 'active' AND query ~ '^SELECT repeat'", "0")
        .await;
    streaming.check(&[("query SELECT 7", "[[Int32(7)]]")]).await;
    streaming.check_canceled_by_kill(&client, "query SELECT pg_sleep(600)", SLEEPERS).await;

    let user = [
        ("execute CREATE USER app PASSWORD 'app' IN ROLE pg_monitor", "0"),
        ("execute ALTER USER app SET role = pg_monitor", "0"),
        ("execute ALTER USER app SET timezone = 'Asia/Tokyo'", "0"),
    ];
    client.check(&user).await;
    let app = "host=db user=app password=app dbname=postgres options=-cmy.a=b";
    let settings = "query SELECT concat_ws(' ', current_user, current_setting('timezone'), current_setting('my.a'))";
    client.check_repeatedly(app, settings, "pg_monitor Asia/Tokyo b").await;
    // Login triggers exist since PostgreSQL 17.
    if client.run("count SELECT WHERE current_setting('server_version_num')::int >= 170000").await == "1" {
        let function =
            "execute CREATE FUNCTION f() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN SET my.a = c; END'";
        client.check(&[(function, "0"), ("execute CREATE EVENT TRIGGER f ON login EXECUTE FUNCTION f()", "0")]).await;
        client.check_repeatedly(&format!("{app} application_name=new"), settings, "Tokyo c").await;
        client.check(&[("execute DROP EVENT TRIGGER f", "0")]).await;
    }

    server.stop();
    let other = Client::start(&net, 9, "pg4", with_env(&[URL])).await;
    other.check(&[("query SELECT 1", "ConnectionFailed(")]).await;
    server.restart();
    // The pool still has the connection to the old process.
    client.check(&[("count SELECT FROM t", "0")]).await;
    client.check_switchover(&net.forward("standby", 5432, server.port())).await;
    net.point("db", &db);
    net.deny_ingress("db");
    Client::start(&net, 4, "pg4", with_env(&[URL])).await.check(&[("query SELECT 1", "connecting to `db:5432`")]).await;
}

#[tokio::test]
async fn results_and_statements_are_limited() {
    let Some(server) = Server::start(ServerKind::Postgres) else { return };
    let net = Net::new();
    let _db = net.forward("db", 5432, server.port());
    let limited = || ContainerSpec { bounds: memory_limit(16 << 20), ..with_env(&[URL]) };
    let (blocking, streaming) =
        (Client::start(&net, 2, "pg4", limited()).await, Client::start(&net, 3, "pg42", limited()).await);
    let (large, full) = ("count SELECT repeat('x', 20000), generate_series(1, 1000)", "fit in the container's memory");
    blocking.check(&[(large, full), ("query SELECT 1", "open a new one")]).await;
    streaming.check(&[(large, "1000")]).await;
    // These numbers take ten bytes each on the wire.
    streaming.check(&[("count SELECT array_fill(1e100000, ARRAY[200])", full)]).await;

    // Instances that fill the limit leave room for their results.
    let crowded = Client::start(&net, 5, "pg4", ContainerSpec { bounds: memory_limit(8 << 20), ..limited() }).await;
    let steps = [("count SELECT pg_sleep(0.2)", "1"), ("count SELECT repeat('x', 99), generate_series(1, 999)", "999")];
    let check = || crowded.check(&steps);
    check().await;
    tokio::join!(check(), check(), check(), check(), check(), check(), check(), check());

    let impatient = Client::start(&net, 4, "pg4", with_env(&[URL, SHORT_TIMEOUT])).await;
    impatient.check(&[("query SELECT pg_sleep(600)", "did not finish within 3 s")]).await;
    blocking.wait_for(SLEEPERS, "0").await;
    idle(&blocking.container).await;
}

#[tokio::test]
async fn a_hostile_server_causes_an_error() {
    let net = Net::new();
    let client = Client::start(&net, 2, "pg4", with_env(&[SHORT_TIMEOUT])).await;
    let welcome = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I".to_vec();
    let columns = b"T\0\0\0\x1a\0\x01a\0\0\0\0\0\0\0\0\0\0\x17\0\x04\0\0\0\0\0\x01";
    let result = |row: &[u8]| vec![welcome.clone(), [columns, row].concat()];
    let cases = [
        (result(b"D\x40\0\0\0"), "query result exceeds limit of 134217728 bytes"),
        (result(b"D\0\0\0\x0b\0\x01\0\0\0\x01x"), "malformed"),
        (result(b"D\0\0\0\0"), "malformed"),
        (vec![[&b"R\x40\0\0\0"[..], &[0; 70_000]].concat()], "logging in to"),
        (vec![welcome.clone(), b"T\0\0\0\x06\xff\xff".to_vec()], "columns exceed 2048"),
        (vec![], "timed out after 3 s"),
    ];
    for (index, (replies, expected)) in cases.into_iter().enumerate() {
        let ((port, _task), name) = (scripted_server(Vec::new(), replies).await, format!("db{index}"));
        let _db = net.forward(&name, 5432, port);
        client.check_addresses(&[(&format!("host={name} user=u sslmode=disable"), expected)]).await;
    }
}

#[tokio::test]
async fn addresses_are_checked_and_certificates_verified() {
    let options = ServerOptions { tls_name: Some("db"), ..ServerOptions::default() };
    let Some(server) = Server::start_with(ServerKind::Postgres, options) else { return };
    let net = Net::new();
    let _services = ["db", "alias"].map(|name| net.forward(name, 5432, server.port()));
    let address = |rest: &str| format!("user=dhow password=secret dbname=postgres {rest}");
    let is_encrypted = "query SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";

    let trusting = Client::start(&net, 2, "pg4", with_ca(&server, &[("SSL_CERT_FILE", "/data/ca.crt")])).await;
    for (rest, expected) in [
        ("host=db", "Boolean(true)"),
        ("host=db sslmode=disable", "Boolean(false)"),
        ("host=db sslmode=verify-full channel_binding=require", "Boolean(true)"),
        ("host=db,db port=1,5432 target_session_attrs=read-write", "Boolean(true)"),
        ("host=db target_session_attrs=read-only", "does not match `target_session_attrs`"),
        ("host=alias", "not valid for name"),
        ("host=db password=wrong", "password authentication failed"),
    ] {
        let output = trusting.run_with(&[("address", &address(rest))], is_encrypted).await;
        assert!(output.contains(expected), "{rest}: {output}");
    }

    // A connection that was verified with the guest's CA is not given to a caller without it.
    let (other, db) = (Client::start(&net, 3, "pg42", with_ca(&server, &[])).await, address("host=db"));
    assert_eq!(other.run_with(&[("address", &db), ("ca", "/data/ca.crt")], is_encrypted).await, "[[Boolean(true)]]");
    other.check_addresses(&[(&db, "the TLS handshake with `db` failed")]).await;

    let (port, _task) = scripted_server(Vec::new(), vec![b"N".to_vec()]).await;
    let _plain = net.forward("plain", 5432, port);
    other.check_addresses(&[(&address("host=plain sslmode=require"), "does not offer TLS")]).await;

    let denied = "is not in the component's `allowed_outbound_hosts`";
    let spin = Client::start(&net, 4, "pg4", allowing("postgres://db")).await;
    spin.check_addresses(&[
        (&address("host=db sslmode=disable"), "Str(\"ok\")"),
        (&address("host=db,alias sslmode=disable"), denied),
        (&address("host=db hostaddr=10.64.0.9"), denied),
        (&address("host=db port=5433"), denied),
    ])
    .await;
}
