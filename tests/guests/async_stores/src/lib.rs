//! A WASI 0.3 command that uses the asynchronous stores of Spin and wasmCloud. Its arguments select what it does.

use futures::join;
use spin7::key_value::Store;
use spin7::sqlite::{Connection, Value};
use spin7::wasip3;

spin7::wit_bindgen::generate!({
    path: "src/wasmcloud.wit",
    world: "wasmcloud",
    runtime_path: "spin7::wit_bindgen::rt",
    generate_all,
});

struct Command;

wasip3::cli::command::export!(Command);

impl wasip3::exports::cli::run::Guest for Command {
    async fn run() -> Result<(), ()> {
        let args = wasip3::cli::environment::get_arguments();
        let args: Vec<&str> = args.iter().skip(1).map(String::as_str).collect();
        match args[..] {
            ["spin-kv", label] => spin_key_value(label).await,
            ["sql", label] => sql(label).await,
            ["kv", name] => key_value(name).await,
            ["blobs", name] => blobs(name).await,
            ["secrets", ref keys @ ..] => secrets(keys).await,
            _ => panic!("unknown arguments: {args:?}"),
        }
        Ok(())
    }
}

async fn spin_key_value(label: &str) {
    let store = match Store::open(label).await {
        Ok(store) => store,
        Err(error) => return println!("{error:?}"),
    };
    println!("{:?}", store.get_keys().await.collect().await);
    println!("{:?}", join!(store.set("a", "1"), store.set("b", "2"), store.set("c", "3")));
    println!("{:?} {:?} {:?}", store.delete("b").await, store.exists("b").await, store.get("a").await);
    println!("{:?}", store.get_keys().await.collect().await);
}

async fn query(connection: &Connection, statement: &str, values: Vec<Value>) -> String {
    let result = connection.execute(statement, values).await.expect("errors arrive in the future");
    let columns = result.columns().join(",");
    let rows = result.collect().await.map(|rows| rows.iter().map(|row| row.get::<i64>(0)).collect::<Vec<_>>());
    format!("{columns}: {rows:?}")
}

async fn sql(label: &str) {
    let connection = Connection::open(label).await.expect("open");
    println!("{}", query(&connection, "CREATE TABLE t (n)", vec![]).await);
    let insert = |n| query(&connection, "INSERT INTO t VALUES (?)", vec![Value::Integer(n)]);
    println!("{:?}", join!(insert(1), insert(2), insert(3)));
    println!("{} {}", connection.changes().await, connection.last_insert_rowid().await);
    println!("{}", query(&connection, "SELECT n FROM t ORDER BY n", vec![]).await);
    println!("{}", query(&connection, "SELECT n FROM missing", vec![]).await);

    // The other connection is served while this statement runs, and dropping the statement releases its lock.
    let other = Connection::open(label).await.expect("open");
    let endless = "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n FROM r) SELECT count(*) FROM t, r";
    let (endless, count) = (query(&connection, endless, vec![]), query(&other, "SELECT count(*) AS c FROM t", vec![]));
    println!("{}", futures::future::select(Box::pin(endless), Box::pin(count)).await.factor_first().0);
    println!("{}", query(&other, "DELETE FROM t", vec![]).await);
}

async fn key_value(name: &str) {
    use wasmcloud::keyvalue::cas::{self, CasOptions, CasResult};
    use wasmcloud::keyvalue::{atomics, batch, store, types::SetOptions};
    let bucket = store::open(name.to_owned()).await.expect("open");
    let set = |value: u8, options| bucket.set("k".to_owned(), vec![value], options);
    let once = || Some(SetOptions { ttl_ms: None, if_not_exists: true });
    println!("{:?} {:?}", set(1, once()).await, set(2, once()).await);
    println!("{:?}", set(3, Some(SetOptions { ttl_ms: Some(1), if_not_exists: false })).await);

    let version = cas::current(&bucket, "k".to_owned()).await.expect("current").expect("a value").version;
    let swap = async |value: u8, require_version, require_value| match cas::swap(
        &bucket,
        "k".to_owned(),
        vec![value],
        CasOptions { require_version, require_value },
    )
    .await
    {
        Ok(CasResult::Swapped) => "swapped".to_owned(),
        Ok(CasResult::Stale(entry)) => format!("stale {:?}", entry.map(|entry| entry.value)),
        Err(error) => format!("{error:?}"),
    };
    println!("{}, {}", swap(2, Some(version.clone()), None).await, swap(1, None, Some(vec![2])).await);
    // The value is the first one again, but its version is not.
    println!(
        "{}, {}, {}",
        swap(4, Some(version), None).await,
        swap(4, None, Some(vec![2])).await,
        swap(4, None, None).await
    );

    let owned = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>();
    let pairs = owned(&["a/1", "a/2", "a/3"]).into_iter().map(|key| (key, vec![7])).collect();
    batch::set_many(&bucket, pairs).await.expect("set many");
    batch::delete_many(&bucket, owned(&["a/2"])).await.expect("delete many");
    println!("{:?}", batch::get_many(&bucket, owned(&["a/1", "a/2"])).await);
    println!("{:?}", bucket.list_keys(Some("a/".to_owned()), None).await.map(|page| (page.keys, page.cursor)));
    println!("{:?}", atomics::increment(&bucket, "n".to_owned(), -2).await);
    bucket.delete("k".to_owned()).await.expect("delete");
    println!("{:?} {:?}", bucket.exists("k".to_owned()).await, bucket.get("k".to_owned()).await);
}

async fn blobs(name: &str) {
    use wasmcloud::blobstore::{blobstore, types::ObjectId};
    println!("{:?}", blobstore::get_container(name.to_owned()).await.err());
    let container = blobstore::create_container(name.to_owned()).await.expect("create");
    println!("{:?}", blobstore::create_container(name.to_owned()).await.err());
    println!("{:?} {:?}", container.name().await, container.info().await.map(|info| info.name));

    // More than the host reads or writes at a time.
    let content: Vec<u8> = (0..200_000u32).map(|n| (n % 251) as u8).collect();
    let (mut writer, reader) = wit_stream::new();
    let sent = content.clone();
    let (written, unsent) =
        join!(container.write_data("a".to_owned(), reader), async move { writer.write_all(sent).await });
    println!("{written:?} {} {:?}", unsent.len(), container.object_info("a".to_owned()).await.map(|info| info.size));
    let read = async |start, end| container.get_data("a".to_owned(), start, end).await.expect("get").collect().await;
    println!("{} {:?} {:?}", read(0, u64::MAX).await == content, read(1, 3).await, read(300_000, 400_000).await);

    let id = |object: &str| ObjectId { container: name.to_owned(), object: object.to_owned() };
    for copy in ["b", "c", "d"] {
        blobstore::copy_object(id("a"), id(copy)).await.expect("copy");
    }
    blobstore::move_object(id("a"), id("e")).await.expect("move");
    container.delete_object("b".to_owned()).await.expect("delete");
    container.delete_objects(vec!["c".to_owned()]).await.expect("delete");
    println!("{:?}", container.list_objects().await.expect("list").collect().await);
    container.clear().await.expect("clear");
    println!(
        "{:?} {:?}",
        container.has_object("e".to_owned()).await,
        container.get_data("e".to_owned(), 0, 1).await.err()
    );
    blobstore::delete_container(name.to_owned()).await.expect("delete");
    println!("{:?}", blobstore::container_exists(name.to_owned()).await);
}

async fn secrets(keys: &[&str]) {
    use wasmcloud::secrets::{reveal::reveal, store::get};
    for key in keys {
        match get((*key).to_owned()).await {
            Ok(secret) => println!("{:?}", reveal(&secret).await),
            Err(error) => println!("{error:?}"),
        }
    }
}
